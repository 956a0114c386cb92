"""The pages reach the server in every way that it listens."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.certificates import Authority
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.tools.web.reader import Reader


@pytest.mark.slow
def test_over_tls_with_an_authority_of_ones_own(tmp_path: Path) -> None:
    authority, port = Authority(tmp_path), free_port()
    flags = "--tls-port", str(port), *authority.flags(authority.issue("server"))
    unknown = f"rediss://ops@{HOST}:{port}"
    url = f"{unknown}?ssl_ca_certs={authority.file}&ssl_cert_reqs=required"
    with ServerProcess.start(tmp_path / "data", "--tls-auth-clients", "no", *flags):
        with Reader(url) as reader:
            assert reader.get("/").heading == "No queues yet"
            assert ("user", "ops") in reader.get("/sign-in").forms["sign-in"].fields
        with Reader(unknown) as reader:
            assert reader.get("/").status == 503


def test_over_a_socket(tmp_path: Path) -> None:
    path, port = tmp_path / "socket", free_port()  # Port 0 would be none then.
    with (
        ServerProcess.start(tmp_path / "data", "--unixsocket", str(path), port=port),
        Reader(f"unix://{path}") as reader,
    ):
        assert reader.get("/").heading == "No queues yet"
        assert str(path) in reader.get("/sign-in").text

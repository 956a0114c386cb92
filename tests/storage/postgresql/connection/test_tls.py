"""PostgreSQL's own TLS, as its URL asks for it."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from felixresp.storage.postgresql.connection.connecting import PG_ERRORS
from tests.storage.postgresql.harness import on_link
from tests.support.certificates import Authority
from tests.support.needs import needs
from tests.support.postgresql import Postgres


def speaks_tls(url: str) -> bool:
    query = "select ssl from pg_stat_ssl where pid = pg_backend_pid()"
    return on_link(url, lambda link: link.fetch(query))[0][0]


@pytest.mark.usefixtures("postgresql")
@needs("openssl")
def test_the_url_says_whom_to_trust(tmp_path: Path, monkeypatch) -> None:
    authority, other = Authority(tmp_path), Authority(tmp_path, "other")
    with TemporaryDirectory() as directory:  # PostgreSQL's own user has to read it
        certificate, key = (
            shutil.copy(path, directory) for path in authority.issue("postgres")
        )
        if os.geteuid() == 0:
            for path in (directory, certificate, key):
                shutil.chown(path, "postgres")
        settings = "ssl = on", f"ssl_cert_file = '{certificate}'"
        with Postgres(*settings, f"ssl_key_file = '{key}'") as postgres:
            trusting = f"{postgres.url}?sslmode=verify-full&sslrootcert="

            assert speaks_tls(trusting + str(authority.file))
            with pytest.raises(PG_ERRORS, match="certificate verify failed"):
                speaks_tls(trusting + str(other.file))

            system = f"{postgres.url}?sslrootcert=system"
            with pytest.raises(PG_ERRORS, match="certificate verify failed"):
                speaks_tls(system)
            monkeypatch.setenv("SSL_CERT_FILE", str(authority.file))
            assert speaks_tls(system)
            with pytest.raises(PG_ERRORS, match="Hostname mismatch"):
                speaks_tls(system.replace("127.0.0.1", "localhost"))

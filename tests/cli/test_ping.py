"""``felixresp ping``: when a server counts as ready."""

from __future__ import annotations

import re
import ssl
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from socket import AF_UNIX, create_server, socket

import pytest

from felixresp.cli import main
from felixresp.cli.ping import NotReady, check_ready
from felixresp.client.url import own_url
from felixresp.protocol.probe import STANDING_BY
from tests.support.certificates import Authority
from tests.support.fork_server import FELIXRESP
from tests.support.needs import needs, require
from tests.support.server_process import SETTINGS, ServerProcess, free_port


@contextmanager
def answering(
    listener: socket, answer: bytes, wrap: Callable[[socket], socket] = lambda s: s
) -> Iterator[None]:
    """One client is answered so."""

    def serve() -> None:
        with wrap(listener.accept()[0]) as client:
            client.recv(100)
            client.sendall(answer)

    thread = threading.Thread(target=serve)
    thread.start()
    try:
        yield
    finally:
        thread.join()
        listener.close()


def why_not(url: str, *flags: str) -> str:
    with pytest.raises(NotReady) as refused:
        check_ready([url, *flags], {})
    return str(refused.value)


@pytest.mark.parametrize("flags", [(), ("--requirepass", "secret")])
def test_a_server_is_ready_for_whoever_has_no_password(
    tmp_path: Path, flags: tuple[str, ...], capsys: pytest.CaptureFixture[str]
) -> None:
    with ServerProcess.start(tmp_path, *flags) as server:
        for url in (server.url, f"REDIS://user:wrong@localhost:{server.port}/3?a=b"):
            assert main(["ping", url]) == 0
        check_ready(["--url", server.url], {"FELIX_PORT": str(free_port())})
        check_ready([], {"FELIX_PORT": str(server.port), "FELIX_BIND": "0.0.0.0"})
        server.terminate()

        assert main(["ping", server.url]) == 1

    said = capsys.readouterr()
    assert said.out == "ready\n" * 2
    assert said.err == "not ready: cannot reach the server: Connection refused\n"


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (STANDING_BY, "stands by for another one"),
        (b"-LOADING Redis is loading the dataset in memory\r\n", "-LOADING"),
        (b"-ERR max number of clients reached\r\n", "max number of clients"),
        (b"", "the server disconnected"),
    ],
)
def test_what_a_server_answers_may_say_that_it_is_not_ready(
    answer: bytes, reason: str
) -> None:
    with create_server(("127.0.0.1", 0)) as listener, answering(listener, answer):
        assert reason in why_not(f"redis://127.0.0.1:{listener.getsockname()[1]}")


def test_a_server_that_does_not_answer_is_not_ready() -> None:
    with create_server(("127.0.0.1", 0)) as listener:
        url = f"redis://127.0.0.1:{listener.getsockname()[1]}"

        assert why_not(url, "--timeout", "0.05") == "no reply within 0.05 s"


def test_a_socket_in_a_file_has_a_url_too(tmp_path: Path) -> None:
    path = tmp_path / "a socket"
    listener = socket(AF_UNIX)
    listener.bind(str(path))
    listener.listen()

    with answering(listener, b"-NOAUTH Authentication required.\r\n"):
        check_ready([f"unix://{tmp_path}/a%20socket?db=1"], {})

    assert "Connection refused" in why_not(f"unix://{path}")


@pytest.mark.slow
@needs("openssl")
def test_an_encrypted_server_is_asked_with_the_options_of_redis_py(
    tmp_path: Path,
) -> None:
    """Also when the authority says no more than openssl makes it say."""

    def make(name: str, *words: str) -> tuple[str, str]:
        certificate, key = str(tmp_path / name), str(tmp_path / f"{name}.key")
        command = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec"]
        command += ["-pkeyopt", "ec_paramgen_curve:P-256"]
        files = ["-subj", f"/CN={name}", "-keyout", key, "-out", certificate]
        subprocess.run([*command, *files, *words], check=True, capture_output=True)
        return certificate, key

    authority, its_key = make("authority")
    by = "-CA", authority, "-CAkey", its_key, "-addext", "basicConstraints=CA:FALSE"
    own = make("server", *by, "-addext", "subjectAltName=DNS:localhost")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*own)

    def wrap(client: socket) -> socket:
        return context.wrap_socket(client, server_side=True)

    for host, options in (
        ("localhost", f"ssl_ca_certs={authority}"),
        ("127.0.0.1", f"ssl_ca_certs={authority}&ssl_check_hostname=False"),
        ("127.0.0.1", "ssl_cert_reqs=none"),
    ):
        listener = create_server(("127.0.0.1", 0))
        port = listener.getsockname()[1]
        with answering(listener, b"+PONG\r\n", wrap):
            check_ready([f"rediss://{host}:{port}?{options}"], {})


@pytest.mark.parametrize(
    ("url", "told"),
    [
        ("localhost:6379", "the URL must be redis://HOST:PORT"),
        ("redis://localhost:many", "the URL has a mistake"),
        ("http://localhost", "the URL must be"),
    ],
)
def test_a_wrong_url_is_told_what_it_should_be(url: str, told: str) -> None:
    assert told in why_not(url)


@pytest.mark.parametrize(
    ("bind", "host"),
    [("::1 127.0.0.1", "::1"), ("::", "::1"), ("*", "127.0.0.1"), ("-::1", "::1")],
)
def test_without_a_url_it_asks_this_machines_server(
    bind: str, host: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[object] = []
    monkeypatch.setattr(
        "socket.create_connection",
        lambda address, _: asked.append(address) or socket(AF_UNIX),
    )
    with pytest.raises(NotReady):
        check_ready([], {"FELIX_PORT": "tcp://10.0.0.1:6379", "FELIX_BIND": bind})

    assert asked == [(host, 6379)]


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("only", ["tls", "tls with client certificates", "socket"])
def test_it_finds_a_server_that_has_no_plain_port(
    only: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = {"unixsocket": str(tmp_path / "a socket")}
    if only != "socket":
        require("openssl")
        authority = Authority(tmp_path)
        certificate, key = authority.issue("server")
        settings = {
            "tls-port": str(free_port()),
            "tls-cert-file": str(certificate),
            "tls-key-file": str(key),
            "tls-ca-cert-file": str(authority.file),
        } | ({"tls-auth-clients": "no"} if only == "tls" else {})
    settings |= {"port": "0", "dir": str(tmp_path / "data")}
    environment = {
        f"FELIX_{name.upper().replace('-', '_')}": value
        for name, value in settings.items()
    }
    for name, value in environment.items():
        monkeypatch.setitem(SETTINGS, name, value)
    # Checked first, so that a fault asks no other server of this machine.
    assert not own_url(environment).startswith("redis:")

    with ServerProcess(FELIXRESP, re.compile("ready on")):
        check_ready([], environment)
    with pytest.raises(NotReady, match="cannot reach"):
        check_ready([], environment)


def test_the_list_of_processes_does_not_show_the_url() -> None:
    """A server that hangs keeps the question there for seconds."""
    with create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        command = ["felixresp", "ping", f"redis://:secret@127.0.0.1:{port}"]
        process = subprocess.Popen(
            [sys.executable, "-m", *command], stderr=subprocess.DEVNULL
        )
        client = listener.accept()[0]
        shown = Path(f"/proc/{process.pid}/cmdline").read_text()
        client.close()
        process.wait()

    assert "ping" in shown
    assert "secret" not in shown

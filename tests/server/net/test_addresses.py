"""The ports and the Unix socket that are taken, and who may come there."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import stat
from contextlib import closing
from pathlib import Path

import pytest
import redis

from felixresp.app import warn_if_unprotected
from felixresp.commands.ports import port_in
from felixresp.config import InvalidSetting, Settings, Value
from felixresp.protocol.preamble import GREETING, make_preamble
from felixresp.server.net import addresses
from felixresp.server.net.addresses import bind_addresses
from tests.server.running import RunningServer, read_to_end
from tests.support.memory_store import MemoryStore
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess, free_port

SECRET, NODE = "s3cret", "b" * 40


def take(**values: Value) -> list[int]:
    """Their ports."""
    sockets = asyncio.run(bind_addresses(Settings(**values)))
    ports = [port_in(sock.getsockname()) for sock in sockets]
    for sock in sockets:
        sock.close()
    return ports


def test_port_0_is_a_free_one_where_there_is_no_other_way(tmp_path: Path) -> None:
    path, tls_port = str(tmp_path / "socket"), free_port()

    assert take(port=0) != [0]
    assert take(port=0, tls_port=tls_port) == [tls_port]
    assert take(port=0, unixsocket=path) == [0]


def test_the_port_for_tls_is_the_one_that_others_are_told_of() -> None:
    plain, secured = free_port(), free_port()

    assert take(port=plain, tls_port=secured) == [secured, plain]


def test_nobody_is_served_without_tls_at_the_port_for_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Our own turns speak it; where there is no epoll, asyncio's transports serve."""
    monkeypatch.setattr(addresses, "AVAILABLE", False)

    with pytest.raises(InvalidSetting, match="tls-port needs Linux"):
        take(tls_port=free_port())


def test_a_port_cannot_have_two_meanings() -> None:
    port = free_port()

    with pytest.raises(InvalidSetting, match=f"{port} is named twice; .* --port"):
        take(port=port, tls_port=port)


def test_servers_that_share_a_store_need_a_port(tmp_path: Path) -> None:
    with pytest.raises(InvalidSetting, match="pass a --port or a --tls-port"):
        take(port=0, unixsocket=str(tmp_path / "socket"), store="postgresql://db/q")


@pytest.mark.parametrize(("permissions", "mode"), [("700", 0o700), ("0777", 0o777)])
def test_clients_at_a_unix_socket_are_shown_as_in_redis(
    permissions: str, mode: int, tmp_path: Path
) -> None:
    path = tmp_path / "socket"
    flags = "--unixsocket", str(path), "--unixsocketperm", permissions
    with ServerProcess.start(tmp_path, *flags, port=free_port()) as server:
        with redis.Redis(unix_socket_path=str(path)) as client:
            (shown,) = client.client_list()
            client.execute_command("DEBUG", "SET-ACTIVE-EXPIRE", 1)  # it is local
            with client.monitor() as monitor:
                client.get("key")
                seen = monitor.next_command()
        assert stat.S_IMODE(path.stat().st_mode) == mode
        server.terminate()

    assert (shown["addr"], shown["laddr"]) == (f"{path}:0", f"{path}:0")
    assert shown["flags"] == "U"
    assert seen["client_type"] == "unix"
    assert not path.exists()


def test_a_server_that_stands_by_passes_on_who_comes_by_a_unix_socket(
    database: str, tmp_path: Path
) -> None:
    path, flags = tmp_path / "a socket", store_flags(database)
    with (
        ServerProcess.start(tmp_path, *flags, port=free_port()),
        ServerProcess.start(
            tmp_path, *flags, "--unixsocket", str(path), port=free_port()
        ),
        redis.Redis(unix_socket_path=str(path)) as client,
    ):
        shown = client.client_info()

    assert shown["addr"] == f"{tmp_path}/a\\x20socket:0"


def test_the_socket_of_a_killed_server_is_replaced(tmp_path: Path) -> None:
    path = tmp_path / "socket"
    for _ in range(2):
        with ServerProcess.start(
            tmp_path, "--unixsocket", str(path), port=free_port()
        ) as server:
            with redis.Redis(unix_socket_path=str(path)) as client:
                assert client.ping()
            server.process.send_signal(signal.SIGKILL)
            server.process.wait()
        assert path.exists()


def test_the_socket_of_a_living_server_stays_its_own(tmp_path: Path) -> None:
    path = str(tmp_path / "socket")
    with closing(socket.socket(socket.AF_UNIX)) as living:
        living.bind(path)
        living.listen(0)
        waiting = [socket.socket(socket.AF_UNIX) for _ in range(3)]
        for client in waiting:  # until no more fit
            client.setblocking(False)
            client.connect_ex(path)

        with pytest.raises(InvalidSetting, match=r"in use; .* another --unixsocket"):
            take(port=0, unixsocket=path)

        for client in waiting:
            client.close()
        assert os.path.exists(path)


@pytest.mark.parametrize("kind", ["file", "directory", "link"])
def test_no_other_file_is_removed_for_a_unix_socket(kind: str, tmp_path: Path) -> None:
    path = tmp_path / "other"
    match kind:
        case "file":
            path.write_text("mine")
        case "directory":
            path.mkdir()
        case _:
            path.symlink_to(tmp_path / "target")

    with pytest.raises(InvalidSetting, match="is another file, which stays"):
        take(port=0, unixsocket=str(path))

    assert path.is_symlink() or path.exists()


def test_a_path_that_is_too_long_is_named(tmp_path: Path) -> None:
    path = str(tmp_path / ("long" * 30))

    with pytest.raises(InvalidSetting, match=r"cannot listen on .* --unixsocket"):
        take(port=0, unixsocket=path)


def ask_from(address: bytes, running: RunningServer) -> bytes:
    """What a client gets that comes from there: a server that stands by can tell."""
    running.look(lambda server: setattr(server, "_secret", SECRET))
    line = make_preamble(SECRET, address, b"plain", b"10.0.0.2:6379", NODE.encode())
    with closing(running.connect_raw()) as sock:
        sock.sendall(line + b"PING\r\nQUIT\r\n")
        return read_to_end(sock).removeprefix(GREETING)


@pytest.mark.parametrize(
    ("address", "settings", "served"),
    [
        (b"10.0.0.1:5000", {"protected_mode": "no"}, True),
        (b"10.0.0.1:5000", {}, False),
        (b"[2001:db8::1]:5000", {}, False),
        (b"127.0.0.1:5000", {}, True),
        (b"[::1]:5000", {}, True),
        (b"/run/felixresp.sock:0", {}, True),
    ],
)
def test_protected_mode_refuses_who_comes_from_elsewhere_without_a_password(
    address: bytes, settings: dict[str, Value], served: bool
) -> None:
    with RunningServer(MemoryStore(Settings()), None, **settings) as running:
        answer = ask_from(address, running)

    if served:
        assert answer == b"+PONG\r\n+OK\r\n"
    else:
        assert answer.startswith(b"-DENIED protected-mode is on")
        assert answer.count(b"\r\n") == 1


def test_a_refused_machine_is_logged_once(capsys: pytest.CaptureFixture[str]) -> None:
    with RunningServer(MemoryStore(Settings()), None) as running:
        for _ in range(2):
            ask_from(b"10.0.0.1:5000", running)

    assert capsys.readouterr().err.count("10.0.0.1:5000 is refused") == 1


def test_protected_mode_ends_with_a_password() -> None:
    store = MemoryStore(Settings())
    with RunningServer(store, None) as running:
        running.connect().call("CONFIG", "SET", "requirepass", "secret")

        assert ask_from(b"10.0.0.1:5000", running).startswith(b"-NOAUTH")


@pytest.mark.parametrize(
    ("host", "settings", "warning"),
    [
        ("127.0.0.1", {}, ""),
        ("0.0.0.0", {}, "refuses other machines"),
        ("0.0.0.0", {"protected_mode": "no"}, "accepts all commands"),
        ("0.0.0.0", {"requirepass": "secret"}, ""),
        ("0.0.0.0", {"tls_port": 1}, ""),  # a certificate is needed
        (
            "0.0.0.0",
            {"tls_port": 1, "tls_auth_clients": "no"},
            "refuses other machines",
        ),
    ],
)
def test_an_address_without_a_password_is_warned_of(
    host: str,
    settings: dict[str, Value],
    warning: str,
    capsys: pytest.CaptureFixture[str],
) -> None:
    with (
        RunningServer(MemoryStore(Settings()), None, **settings) as running,
        closing(socket.socket()) as sock,
    ):
        sock.bind((host, 0))  # nobody listens there
        running.look(lambda server: warn_if_unprotected(server, [sock]))
    said = capsys.readouterr().err

    assert (f"{warning} without a password: pass --requirepass" in said) == bool(
        warning
    )

"""Sockets that fail, and the system that has no room for another one."""

from __future__ import annotations

import errno
import shutil
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event
from typing import Self

import pytest

from felixresp.server.server import Server
from tests.server.running import RunningServer
from tests.support.needs import require
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire


@pytest.mark.slow
def test_with_few_files_clients_leave_the_journals_alone(tmp_path: Path) -> None:
    require("prlimit")
    limit = [str(shutil.which("prlimit")), "--nofile=100:100"]

    with ServerProcess.start(tmp_path, "--maxclients", "90", wrapper=limit) as server:
        clients = [Wire(server.port) for _ in range(36)]
        refused = socket.create_connection(("127.0.0.1", server.port))

        assert "maxclients is 36" in server.lines[0]
        assert refused.recv(100) == b"-ERR max number of clients reached\r\n"
        assert clients[0].call("XADD", "s", "1-1", "f", "v") == b"1-1"
        for client in clients:
            client.close()
        refused.close()


def test_who_cannot_be_accepted_waits_until_there_is_room(
    running: RunningServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    tried = 0

    def accept(_: socket.socket) -> tuple[socket.socket, object]:
        nonlocal tried
        tried += 1
        raise OSError(errno.EMFILE, "Too many open files")

    first = running.connect()
    with monkeypatch.context() as patch:
        patch.setattr(socket.socket, "accept", accept)
        waiting = running.connect_raw()
        running.until(lambda _: tried)
        for number in range(100):
            assert first.call("ECHO", number) == b"%d" % number
        assert tried < 50  # not in every turn

    waiting.sendall(b"PING\r\n")
    assert waiting.recv(100) == b"+PONG\r\n"


def test_a_failure_with_one_client_is_not_the_others(running: RunningServer) -> None:
    def break_parser(server: Server) -> None:
        parser = server.connections()[0].parser
        parser._args, parser._bulk_bytes = [], 4
        parser._pieces = [None]  # type: ignore[list-item]

    bad, good = running.connect_raw(), running.connect()
    running.look(break_parser)
    with running.stopped():
        bad.sendall(b"PING\r\n")
        good.send("XADD", "s", "1-1", "f", "v")

    assert good.read() == b"1-1"
    assert good.call("XLEN", "s") == 1
    running.until(lambda server: len(server.connections()) == 1)


def test_what_came_at_once_is_done_though_nobody_waits_for_it(
    running: RunningServer,
) -> None:
    client, other = running.connect_raw(), running.connect()
    client.sendall(b"PING\r\n")
    assert client.recv(100) == b"+PONG\r\n"

    with running.stopped():
        # more than is read at first, and too few commands for a look at the clock
        client.sendall(b"XADD s * f %b\r\n" % (b"v" * 100) * 10)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()  # a reset: no reply can be sent

    running.until(lambda server: len(server.connections()) == 1)
    assert other.call("XLEN", "s") == 10


def test_a_reply_that_cannot_be_sent_is_not_the_others_trouble(
    running: RunningServer,
) -> None:
    class NoRoom(bytearray):
        def __iadd__(self, _: object) -> Self:
            raise MemoryError

    def break_second(server: Server) -> None:
        transport = server.connections()[1].transport
        transport._unsent = NoRoom(b"+")  # type: ignore[attr-defined]

    clients = [running.connect() for _ in range(3)]
    running.look(break_second)
    with running.stopped():
        for client in clients:
            client.send("XADD", "s", "*", "f", "v")

    clients[0].read()
    clients[2].read()
    running.until(lambda server: len(server.connections()) == 2)


def test_a_wait_ends_while_another_client_never_rests(running: RunningServer) -> None:
    busy, waits = running.connect(), running.connect()
    over = Event()

    def ask() -> int:
        asked = 0
        while not over.is_set():
            busy.call("PING")
            asked += 1
        return asked

    with ThreadPoolExecutor(1) as pool:
        asking = pool.submit(ask)
        try:
            assert waits.call("XREAD", "BLOCK", 20, "STREAMS", "s", "$") is None
        finally:
            over.set()
        assert asking.result()

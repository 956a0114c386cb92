"""Ports that refuse connections for a while, under a running server."""

import socket

import pytest

from felixresp.config import Settings
from felixresp.server.net.client_ports import ClientPorts
from tests.server.running import RunningServer
from tests.shards.nodes import is_open
from tests.support.memory_store import MemoryStore
from tests.support.server_process import HOST


@pytest.fixture
def running():
    with RunningServer(MemoryStore(Settings())) as server:
        yield server


def test_new_clients_are_refused_and_then_served_at_the_same_port(running):
    ports, earlier = ClientPorts(running._listeners, Settings()), running.connect()
    assert earlier.call("SET", "k", "v")

    for _ in range(2):
        ports.refuse(True)
        ports.refuse(True)
        assert not is_open(running.port)
        assert earlier.call("GET", "k") == b"v"
        ports.refuse(False)
        later = running.connect()
        assert [later.call("GET", "k") for _ in range(20)] == [b"v"] * 20


def test_a_server_that_refuses_waits_for_events_and_can_stop(running, capsys):
    ClientPorts(running._listeners, Settings()).refuse(True)
    idle_ms = running.look(lambda server: server.idle_ms)

    running.until(lambda server: server.idle_ms > idle_ms + 300)

    assert running.look(lambda server: server.turn.count) < 1000
    running.__exit__(None, None, None)
    assert "Traceback" not in capsys.readouterr().err


def test_a_port_that_was_taken_meanwhile_is_opened_once_it_is_free(running, capsys):
    ports = ClientPorts(running._listeners, Settings())
    ports.refuse(True)

    with socket.create_server((HOST, running.port)):
        ports.refuse(False)
        ports.refuse(False)
    ports.refuse(False)

    assert running.connect().call("PING") == b"PONG"
    assert capsys.readouterr().err.count("cannot be opened again") == 1


def test_a_unix_socket_goes_on_listening(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with socket.create_server("socket", family=socket.AF_UNIX) as listener:
        ClientPorts([listener], Settings()).refuse(True)

        with socket.socket(socket.AF_UNIX) as client:
            assert client.connect_ex("socket") == 0

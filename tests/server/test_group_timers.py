"""What the server's timer does for dead letters while no client asks."""

from __future__ import annotations

import re
import time

from felixresp.config import Settings
from tests.server.running import RunningServer
from tests.support.memory_store import MemoryStore


def reject_one(client):
    id_ = client.call("XADD", "s", "*", "f", "v")
    client.call("XREADGROUP", "GROUP", "g", "w", "STREAMS", "s", ">")
    assert client.call("XNACK", "s", "g", "FATAL", "IDS", 1, id_) == 1


def skip(running, seconds):
    def fire(server):
        server.clock.ns = lambda: time.monotonic_ns() + seconds * 10**9
        server.clock.wall_ns = lambda: time.time_ns() + seconds * 10**9
        server.timers.timer.fire()

    running.look(fire)


def test_deaths_are_logged_after_the_quiet_minute_and_at_a_stop(capfd):
    def logged():
        return sum(map(int, re.findall(r"(\d+) new dead", capfd.readouterr().err)))

    with RunningServer(MemoryStore(Settings())) as running:
        client = running.connect()
        client.call("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
        for _ in range(3):
            reject_one(client)
        skip(running, 60)
        assert logged() == 3
        reject_one(client)

    assert logged() == 1


def test_a_blocked_reader_goes_on_when_memory_is_back():
    settings = {"group_max_dead_letters": 1, "group_dead_letters_full": "keep"}
    with RunningServer(MemoryStore(Settings()), **settings) as running:
        client, reader = running.connect(), running.connect()
        client.call("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
        reject_one(client)
        client.call("XADD", "s", "*", "f", "v")
        client.call("CONFIG", "SET", "maxmemory", 1)
        reader.send("XREADGROUP", "GROUP", "g", "w", "BLOCK", 0, "STREAMS", "s", ">")
        running.until_blocked(1)

        client.call("CONFIG", "SET", "maxmemory", 0)
        skip(running, 1)

        assert reader.read()

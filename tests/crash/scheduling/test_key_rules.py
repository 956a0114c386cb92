"""Paused keys and keys' own limits hold wherever a stream goes."""

from __future__ import annotations

import pytest

from felixresp.cli import main
from felixresp.client.partitions import partition_keys
from tests.crash.scheduling.key_rules import (
    GROUP,
    HOUR_MS,
    MANY,
    NEAR_CAP,
    PLAIN,
    TIMED,
    check,
    fill,
    work,
    xgroup,
)
from tests.server.long_scripts.spinning import pass_time, spinning
from tests.server.running import STORES, RunningServer
from tests.shards.nodes import Node
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess, free_port
from tests.support.waiting import until
from tests.support.wire import Wire


@pytest.fixture
def running(tmp_path):
    with RunningServer(STORES["journal"](tmp_path)) as server:
        yield server


def fill_two(wire):
    """One stream's rules are in a checkpoint, but for a resume. The other's are only in
    the journal."""
    saved = fill(wire, "saved")
    xgroup(wire, "PAUSEKEY", PLAIN, stream="saved")
    wire.call("SAVE")
    journaled = fill(wire, "journaled")
    xgroup(wire, "RESUMEKEY", PLAIN, stream="saved")
    return {"saved": saved, "journaled": journaled}


def check_all(port, rules):
    with Wire(port) as wire:
        for stream, text in rules.items():
            check(wire, text, stream)


@pytest.mark.slow
def test_kill_9_and_a_backup(tmp_path):
    old, backup, new = (tmp_path / name for name in ("old", "backup", "new"))
    with ServerProcess.start(old) as server, Wire(server.port) as wire:
        rules = fill_two(wire)
        server.kill()

    with ServerProcess.start(old) as server:
        assert main(["backup", server.url, str(backup)]) == 0
        check_all(server.port, rules)

    assert main(["restore", str(backup), str(new)]) == 0
    with ServerProcess.start(new) as server:
        check_all(server.port, rules)


def test_a_failover(database, tmp_path):
    flags = tmp_path, *store_flags(database)
    with (
        ServerProcess.start(*flags, port=free_port()) as primary,
        ServerProcess.start(*flags, port=free_port()) as standby,
    ):
        with Wire(primary.port) as wire:
            rules = fill_two(wire)
        primary.kill()
        until(lambda: standby.logged("ready on"))

        check_all(standby.port, rules)


@pytest.mark.slow
def test_partitions_behind_the_router_and_a_grow(tmp_path):
    with Node(tmp_path, shards=2) as node, Wire(node.port) as wire:
        rules = {stream: fill(wire, stream) for stream in partition_keys("hooks", 4)}

    assert main(["shards", "grow", str(tmp_path), "4"]) == 0

    with Node(tmp_path, shards=4) as node:
        for shard in range(4):
            with Wire(node.shard_port(shard)) as wire:
                assert wire.call("DBSIZE") == 1
        check_all(node.port, rules)


@pytest.mark.parametrize("others", [0, pytest.param(NEAR_CAP, marks=pytest.mark.slow)])
def test_dump_restore_and_copy_share_no_rules(running, others):
    wire = running.connect()
    rules = fill(wire, others=others)

    wire.call("RESTORE", "restored", 0, wire.call("DUMP", "jobs"))
    wire.call("COPY", "jobs", "copied")

    check_all(running.port, dict.fromkeys(("copied", "jobs", "restored"), rules))


@pytest.mark.parametrize(
    "change",
    [
        f"'pausekey', 'jobs', '{GROUP}', 'plain'",
        f"'resumekey', 'jobs', '{GROUP}', 'timed'",
        f"'limitkey', 'jobs', '{GROUP}', 'rated'",
    ],
    ids=["pause", "resume", "limit"],
)
@pytest.mark.parametrize("others", [0, pytest.param(MANY, marks=pytest.mark.slow)])
def test_a_killed_scripts_change_is_undone(running, change, others):
    wire = running.connect()
    rules = fill(wire, others=others)

    with spinning(running, f"redis.call('xgroup', {change})"):
        pass

    check(wire, rules)


def test_a_timed_pause_ends_after_a_restart_and_wakes_a_reader(tmp_path):
    with RunningServer(STORES["journal"](tmp_path)) as running:
        fill(running.connect(), others=0)

    with RunningServer(STORES["journal"](tmp_path)) as running:
        reader = running.connect()
        pass_time(running, HOUR_MS // 2)
        assert TIMED not in work(reader)
        reader.send("XPOLL", "jobs", GROUP, "ann", "COUNT", 9, "BLOCK", 0)
        running.until_blocked(1)

        pass_time(running, HOUR_MS // 2)
        running.connect().call("PING")

        assert [job[1] for job in reader.read()] == [[b"key", TIMED, b"number", b"0"]]

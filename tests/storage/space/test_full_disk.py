"""On a real disk that is full, a server starts, and deleting makes it take jobs."""

from __future__ import annotations

import subprocess
from contextlib import closing, contextmanager
from functools import partial
from itertools import count
from random import Random

import pytest

from tests.shards.nodes import Node, key_in
from tests.storage.space.tmpfs import Tmpfs
from tests.support.server_process import FELIXRESP, ServerProcess
from tests.support.sweeps import long_after
from tests.support.waiting import WAIT_S, until
from tests.support.wire import Refused, Wire

pytestmark = pytest.mark.slow

DISK_BYTES = 100 * 2**20
JOB = bytes(range(250)) * 400
USUAL_SEGMENTS = "--journal-segment-bytes", "64mb"  # The disk then limits their size.
RESULTS = [f"result:{n}" for n in range(16_000)]


@pytest.fixture
def disk(tmp_path):
    with closing(Tmpfs(tmp_path / "disk", DISK_BYTES >> 20)) as disk:
        yield disk


@contextmanager
def start(disk, *more):
    flags = "--checkpoint-seconds", "3600", *more
    with ServerProcess.start(
        disk.path / "data", *flags, wrapper=disk.wrapper
    ) as server:
        try:
            yield server
        finally:
            print(*server.lines, sep="\n")  # pytest shows it after a failure.


def is_taken(wire, *command):
    try:
        wire.call(*command)
    except Refused as error:
        if "MISCONF" not in str(error):
            raise
        return False
    return True


def fill(wire, command):
    """Send ``command(number)`` until no checkpoint makes room; return how often."""
    for number in count():
        for _ in range(4):
            if is_taken(wire, *command(number)):
                break
            wire.call("SAVE")
        else:
            return number
    raise AssertionError


def fill_stream(wire, key="jobs"):
    return fill(wire, lambda _: ("XADD", key, "*", "job", JOB))


def enqueue(wire, jobs, key="jobs"):
    for _ in range(jobs):
        until(lambda: is_taken(wire, "XADD", key, "*", "job", JOB))


def store_results(wire, prefix=""):
    for first in range(0, len(RESULTS), 1000):
        keys = RESULTS[first : first + 1000]
        wire.call("MSET", *[word for key in keys for word in (prefix + key, JOB[:900])])


def check_results(wire):
    """Every third has been deleted."""
    expected = [JOB[:900] if n % 3 else None for n in range(len(RESULTS))]
    assert wire.call("MGET", *RESULTS) == expected


def failed_checkpoints(server):
    return [line for line in server.lines if "cannot write" in line]


@pytest.mark.parametrize(
    "delete",
    [
        ("DEL", "jobs"),
        pytest.param(("XTRIM", "jobs", "MAXLEN", 0), marks=pytest.mark.long),
    ],
)
def test_deletions_on_every_page_fit_into_the_reserve(disk, delete):
    with start(disk) as server, Wire(server.port) as wire:
        store_results(wire)
        jobs = fill_stream(wire)

        wire.call("DEL", *RESULTS[::3])
        wire.call("SAVE")
        wire.call(*delete)

        enqueue(wire, jobs // 2)
    assert failed_checkpoints(server) == []
    with start(disk) as server, Wire(server.port) as wire:
        check_results(wire)
        stored = [fields for _, fields in wire.call("XRANGE", "jobs", "-", "+")]
        assert stored == [[b"job", JOB]] * (jobs // 2)


def test_a_backlog_may_take_most_of_the_disk(disk):
    with start(disk) as server, Wire(server.port) as wire:
        assert fill_stream(wire) * len(JOB) > 0.7 * DISK_BYTES


def test_workers_drain_a_backlog_that_is_in_many_lists(disk):
    with start(disk) as server, Wire(server.port) as wire:
        fill(wire, lambda n: ("RPUSH", f"queue:{n % 200}", *[JOB[:5000]] * 10))

        assert wire.call("BLPOP", "queue:0", 20) == [b"queue:0", JOB[:5000]]


def test_jobs_that_free_more_than_their_results_take_go_on(disk):
    with start(disk) as server, Wire(server.port) as wire:
        wire.call("XGROUP", "CREATE", "jobs", "workers", "0", "MKSTREAM")
        fill_stream(wire)

        for number in range(80):
            ack_next(wire)
            result = "SET", f"{{jobs}}:result:{number}", JOB[:20_000], "EX", 3600
            until(partial(is_taken, wire, *result))


def create_queue(wire, key):
    wire.call("XGROUP", "CREATE", key, "workers", "0", "MKSTREAM")
    wire.call("XCFGSET", key, "RETENTION", "QUEUE")


def read_ids(wire, key, most):
    read = "XREADGROUP", "GROUP", "workers", "w", "COUNT", most, "STREAMS", key, ">"
    return [id_ for _, entries in wire.call(*read) or () for id_, _ in entries]


@pytest.mark.parametrize("size", [2100, 4000])
def test_jobs_that_share_nodes_finish_in_any_order(tmp_path, size):
    with (
        closing(Tmpfs(tmp_path / "disk", 24)) as disk,
        start(disk, *USUAL_SEGMENTS) as server,
        Wire(server.port) as wire,
    ):
        create_queue(wire, "jobs")
        jobs = fill(wire, lambda _: ("XADD", "jobs", "*", "job", JOB[:size]))
        ids = [id_ for _ in range(0, jobs, 100) for id_ in read_ids(wire, "jobs", 100)]
        Random(size).shuffle(ids)
        dead, retried, succeeded = ids[:100], ids[100:200], ids[200:]

        for mode, failed in ("FATAL", dead), ("FAIL", retried):
            wire.call("XNACK", "jobs", "workers", mode, "IDS", len(failed), *failed)
        wire.call_many([("XACK", "jobs", "workers", id_) for id_ in succeeded])

        until(lambda: wire.call("XLEN", "jobs") == 200)
        enqueue(wire, 20, "new")
        kept = dict(wire.call("XRANGE", "jobs", "-", "+"))
        assert kept == {id_: [b"job", JOB[:size]] for id_ in dead + retried}
    assert failed_checkpoints(server) == []


def test_jobs_that_share_nodes_store_their_results(tmp_path):
    with (
        closing(Tmpfs(tmp_path / "disk", 24)) as disk,
        start(disk, *USUAL_SEGMENTS) as server,
        Wire(server.port) as wire,
    ):
        create_queue(wire, "jobs")
        jobs = fill(wire, lambda _: ("XADD", "jobs", "*", "job", JOB[:4000]))

        while ids := read_ids(wire, "jobs", 16):
            for id_ in ids:
                result = "SET", b"{jobs}:result:" + id_, JOB[:300], "EX", 3600
                until(partial(is_taken, wire, *result))
            wire.call("XACK", "jobs", "workers", *ids)

        assert wire.call("DBSIZE") == jobs + 1
        until(lambda: wire.call("XLEN", "jobs") == 0)
    assert failed_checkpoints(server) == []


def test_the_last_nodes_of_many_queues_fit_into_the_reserve(disk):
    """An ack makes the next checkpoint write its queue's last node again."""
    queues = [f"queue:{n}" for n in range(900)]
    with start(disk, *USUAL_SEGMENTS) as server, Wire(server.port) as wire:
        for key in queues:
            create_queue(wire, key)
            wire.call_many([("XADD", key, "*", "job", JOB[:4000])] * 7)
        fill_stream(wire)

        for key in queues:
            assert wire.call("XACK", key, "workers", *read_ids(wire, key, 1)) == 1

        assert wire.call("SAVE") == b"OK"
    assert failed_checkpoints(server) == []


def store_results_until_refused(wire):
    """Return the bytes of those that are taken."""
    for number in count():
        result = "SET", f"{{jobs}}:result:{number}", JOB[:20_000], "EX", 3600
        if not is_taken(wire, *result):
            return number * 20_000
    raise AssertionError


@pytest.mark.parametrize("filler", ["backlog", "another program"])
def test_results_get_the_journals_room_and_deletions_keep_theirs(disk, filler):
    with start(disk, *USUAL_SEGMENTS) as server, Wire(server.port) as wire:
        wire.call("XGROUP", "CREATE", "jobs", "workers", "0", "MKSTREAM")
        if filler == "backlog":
            fill_stream(wire)
        else:
            enqueue(wire, 300)
            wire.call("SAVE")
            disk.fill()
            wire.call("SAVE")

        assert store_results_until_refused(wire) > 2 * 2**20

        assert not is_taken(wire, "RPUSH", "list", "job")
        ack_next(wire)
        wire.call("DEL", "jobs")
        enqueue(wire, 10)


def test_maxmemory_holds_on_a_full_disk(disk):
    with start(disk, *USUAL_SEGMENTS) as server, Wire(server.port) as wire:
        fill_stream(wire)
        wire.call("CONFIG", "SET", "maxmemory", "1mb")

        assert store_results_until_refused(wire) < 1.2 * 2**20


@pytest.mark.parametrize(
    ("jobs", "size"), long_after(1, [(18_000, 1100), (72_000, 200)])
)
def test_half_empty_pages_are_packed_when_space_is_low(disk, jobs, size):
    keys = [f"job:{n}" for n in range(jobs)]
    with start(disk) as server, Wire(server.port) as wire:
        wire.call_many([("HSET", key, "data", JOB[:size]) for key in keys])
        wire.call("SAVE")
        wire.call("DEL", *keys[1::3], *keys[2::3])  # No page becomes empty.
        wire.call("SAVE")
        disk.fill()
        wire.call("SAVE")
        until(lambda: server.logged("add data are refused"))

        enqueue(wire, 10)

        assert b"aof_rewrites:1" in wire.call("INFO", "persistence")
        assert wire.call("EXISTS", *keys) == len(keys) // 3


def test_deleting_most_of_a_large_hash_makes_room(disk):
    with start(disk) as server, Wire(server.port) as wire:
        fields = fill(wire, lambda n: ("HSET", "payloads", n, JOB[:20_000]))

        wire.call("HDEL", "payloads", *[n for n in range(fields) if n % 5])

        enqueue(wire, 300)
        assert wire.call("HLEN", "payloads") == len(range(0, fields, 5))


def test_deleting_most_of_a_large_sorted_set_makes_room(disk):
    with start(disk) as server, Wire(server.port) as wire:
        members = fill(wire, lambda n: ("ZADD", "due", n, b"%d" % n + JOB[:20_000]))

        wire.call("ZREMRANGEBYRANK", "due", members // 5, -1)

        enqueue(wire, 300)
        assert wire.call("ZCARD", "due") == members // 5


def test_a_checkpoint_takes_the_spare_segments_if_another_program_has_the_rest(disk):
    with start(disk) as server, Wire(server.port) as wire:
        store_results(wire)
        enqueue(wire, 100)
        wire.call("SAVE")
        disk.fill()

        wire.call("DEL", "jobs", *RESULTS[:3000:3])
        wire.call("SAVE")

        disk.free()
        enqueue(wire, 100)
        assert wire.call("EXISTS", *RESULTS) == len(RESULTS) - 1000


def make_checkpoints_fail(disk, wire):
    """Another program takes the reserve, and then every page changes."""
    store_results(wire)
    wire.call("XGROUP", "CREATE", "jobs", "workers", "0", "MKSTREAM")
    enqueue(wire, 100)
    wire.call("SAVE")
    disk.fill()
    wire.call("DEL", *RESULTS[::3])


def ack_next(wire):
    read = "XREADGROUP", "GROUP", "workers", "w", "COUNT", 1, "STREAMS", "jobs", ">"
    [[_, [[id_, fields]]]] = wire.call(*read)
    assert fields == [b"job", JOB]
    assert wire.call("XACKDEL", "jobs", "workers", "IDS", 1, id_) == [1]


def test_it_starts_again_and_again_without_a_checkpoint_and_workers_drain(disk):
    with start(disk) as server, Wire(server.port) as wire:
        make_checkpoints_fail(disk, wire)

    for left in (100, 90, 80):
        disk.fill()
        with start(disk) as server, Wire(server.port) as wire:
            assert not is_taken(wire, "XADD", "jobs", "*", "job", "new")
            assert wire.call("XLEN", "jobs") == left
            for _ in range(10):
                ack_next(wire)
            if left == 90:
                assert server.terminate() == 0
        assert "delete entries, keys or other files" in failed_checkpoints(server)[0]

    with start(disk) as server, Wire(server.port) as wire:
        disk.free()
        enqueue(wire, 1)
        check_results(wire)
        assert wire.call("XLEN", "jobs") == 71


def test_a_program_that_goes_on_filling_the_disk_does_not_get_the_journal(disk):
    with start(disk) as server, Wire(server.port) as wire:
        names = ["a" * 5000, "b" * 5000]
        wire.call("SET", names[0], "v")
        make_checkpoints_fail(disk, wire)
        wire.call("BGSAVE", "SCHEDULE")
        until(lambda: disk.fill() or failed_checkpoints(server))

        for _ in range(100):  # More than a segment.
            disk.fill()
            wire.call("RENAME", *names)
            names.reverse()
            ack_next(wire)


def test_a_full_journal_still_takes_the_deletion_that_ends_it(disk):
    with start(disk) as server, Wire(server.port) as wire:
        names = ["a" * 20_000, "b" * 20_000]
        wire.call("SET", names[0], "v")
        make_checkpoints_fail(disk, wire)
        while is_taken(wire, "RENAME", *names):
            names.reverse()
        until(lambda: failed_checkpoints(server))

        wire.call("DEL", "jobs", *RESULTS)

        enqueue(wire, 100)
        assert wire.call("GET", names[0]) == b"v"
    assert any("the journal is full" in line for line in server.lines)


def test_a_split_does_not_copy_a_checkpoint_that_lacks_the_journal(disk):
    with start(disk) as server, Wire(server.port) as wire:
        make_checkpoints_fail(disk, wire)

    grow = *disk.wrapper, *FELIXRESP, "shards", "grow", disk.path / "data", "2"
    done = subprocess.run(grow, capture_output=True, text=True, check=False)

    assert "free some space and try again" in done.stderr
    with start(disk) as server, Wire(server.port) as wire:
        check_results(wire)


def test_a_shard_that_has_room_checkpoints_its_deletions_for_another(disk):
    first, second = key_in(0, 2), key_in(1, 2)
    flags = "--checkpoint-seconds", "3600"
    with (
        Node(disk.path / "data", 2, flags=flags, wrapper=disk.wrapper) as node,
        Wire(node.server.port) as wire,
    ):
        enqueue(wire, 500, second)
        wire.call("SAVE")
        wire.call("DEL", second)

        enqueue(wire, 500, first)

        assert wire.call("XLEN", first) == 500


def test_idle_shards_are_backed_up_while_space_is_low_and_after(disk, tmp_path):
    with (
        Node(disk.path / "data", 2, wrapper=disk.wrapper) as node,
        Wire(node.server.port) as wire,
    ):
        enqueue(wire, 5, key_in(0, 2))
        wire.call("SAVE")
        disk.fill(leave_bytes=3 * 2**20)
        wire.call("SAVE")
        until(lambda: "commands that add data are refused" in node.log)

        backup = *FELIXRESP, "backup", node.url
        assert subprocess.call([*backup, tmp_path / "low"], timeout=WAIT_S) == 0
        disk.free()
        assert subprocess.call([*backup, tmp_path / "freed"], timeout=WAIT_S) == 0


def test_shards_keep_each_others_reserve_and_get_each_others_space(disk):
    first, second = key_in(0, 2), key_in(1, 2)
    with (
        Node(disk.path / "data", 2, wrapper=disk.wrapper) as node,
        Wire(node.server.port) as wire,
    ):
        store_results(wire, f"{{{first}}}")
        jobs = fill_stream(wire, second)

        wire.call("DEL", *[f"{{{first}}}{key}" for key in RESULTS[::3]])
        wire.call("SAVE")
        wire.call("XTRIM", second, "MAXLEN", jobs // 2)  # Too little for a rewrite.

        enqueue(wire, jobs // 4, first)
        stored = [fields for _, fields in wire.call("XRANGE", second, "-", "+")]
        assert stored == [[b"job", JOB]] * (jobs // 2)
    assert failed_checkpoints(node.server) == []
    disk.fill()
    with (
        Node(disk.path / "data", 2, wrapper=disk.wrapper) as node,
        Wire(node.server.port) as wire,
    ):
        assert wire.call("XLEN", first) == jobs // 4

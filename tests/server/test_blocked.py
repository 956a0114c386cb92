"""Clients that wait: the order they are served in, and how a wait ends."""

from __future__ import annotations

import gc
from typing import Any

import pytest

from felixresp.config import Settings
from felixresp.server.blocking import Waiter, WaitNode
from felixresp.server.server import Server
from tests.server.running import Peer, RunningServer
from tests.support.memory_store import MemoryStore
from tests.support.wire import Refused, entry_ids

pytestmark = pytest.mark.slow(everywhere=True)


def wait_in_group(running: RunningServer, consumer: str, count: int = 10) -> Peer:
    """A consumer that waits for new entries; it stands in line when this returns."""
    before = running.look(lambda server: server.waiters.count)
    client = running.connect()
    client.send(
        *("XREADGROUP", "GROUP", "g", consumer, "COUNT", count, "BLOCK", 0),
        *("STREAMS", "s", ">"),
    )
    running.until_blocked(before + 1)
    return client


def ids(reply: Any) -> list[bytes]:
    return entry_ids(reply)


def test_waiters_of_a_group_are_served_in_the_order_of_blocking(
    running: RunningServer,
) -> None:
    client = running.connect()
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    waiters = [wait_in_group(running, f"c{number}") for number in range(3)]

    client.call("XADD", "s", "1-1", "f", "v")
    client.call("XADD", "s", "2-1", "f", "v")

    assert ids(waiters[0].read()) == [b"1-1"]
    assert ids(waiters[1].read()) == [b"2-1"]
    assert not waiters[2].has_reply()


@pytest.mark.slow
def test_a_long_line_is_served_in_turn_again_and_again() -> None:
    with RunningServer(MemoryStore(Settings())) as running:
        client = running.connect()
        client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
        workers = {f"c{number}": running.connect() for number in range(300)}
        for names in (list(workers), list(reversed(workers))):
            for count, name in enumerate(names, 1):
                poll = f"XREADGROUP GROUP g {name} BLOCK 0 STREAMS s >"
                workers[name].send(*poll.split())
                running.until_blocked(count)

            added = [[client.call("XADD", "s", "*", "f", "v")] for _ in names]

            assert [ids(workers[name].read()) for name in names] == added


def test_the_same_request_waits_for_what_it_means_now(running: RunningServer) -> None:
    client, reader = running.connect(), running.connect()
    for db, id_ in ((0, b"5-1"), (0, b"6-1"), (1, b"1-1")):
        client.call("SELECT", db)
        reader.call("SELECT", db)
        reader.send("XREAD", "BLOCK", 0, "STREAMS", "s", "$")
        running.until_blocked(1)

        client.call("XADD", "s", id_, "f", "v")

        assert ids(reader.read()) == [id_]


@pytest.mark.parametrize("timeout_ms", [0, 100_000])
@pytest.mark.parametrize(
    ("keys", "kept"),
    [
        (["s"], 1),
        (["s", "t", "s"], 2),
        ([f"s{number}" for number in range(33)], 0),
        (["s" * 2000], 0),
    ],
)
def test_who_was_served_keeps_one_short_request_at_most(
    running: RunningServer, timeout_ms: int, keys: list[str], kept: int
) -> None:
    """Python's collector looks at what thousands of workers leave, and at cycles."""
    client, reader = running.connect(), running.connect()
    for number in range(1, 4):
        after = [f"{number - 1}-1"] * len(keys)
        reader.send("XREAD", "BLOCK", timeout_ms, "STREAMS", *keys, *after)
        running.until_blocked(1)
        client.call("XADD", keys[0], f"{number}-1", "f", "v")
        reader.read()

    def left(server: Server) -> tuple[int, int]:
        things = gc.get_objects()
        waiters = [thing for thing in things if type(thing) is Waiter]
        (waiter,) = [w for w in waiters if w.connection.context.server is server]
        places = [p for p in things if type(p) is WaitNode and p.waiter is waiter]
        return len(places), bool(waiter.request)

    assert running.look(left) == (kept, bool(kept))


def test_a_repeated_wait_for_several_keys_makes_no_new_queues(
    running: RunningServer,
) -> None:
    client, reader, seen = running.connect(), running.connect(), set()

    def note_objects(server: Server) -> None:
        for key in server.waiters.keys.values():
            (queue,) = key.queues[None]
            seen.update((key, queue, queue.first))

    for key in "s", "t", "u", "s":
        reader.send("XREAD", "BLOCK", 0, "STREAMS", "s", "t", "u", "$", "$", "$")
        running.until_blocked(1)
        running.look(note_objects)
        added = client.call("XADD", key, "*", "f", "v")

        assert ids(reader.read()) == [added]
        assert not running.look(lambda server: server.waiters.keys)
    assert len(seen) == 3 * 3


def test_each_wait_with_claim_gets_a_new_queue(
    running: RunningServer,
) -> None:
    client, reader = running.connect(), running.connect()
    client.call("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    client.call("XADD", "s", "*", "f", "v")
    client.call("XREADGROUP", "GROUP", "g", "other", "STREAMS", "s", ">")
    wait = "XREADGROUP", "GROUP", "g", "me", "BLOCK", 0, "CLAIM", 3_600_000
    queues = []

    def note_queue(server: Server) -> None:
        queues.extend(server.waiters.keys[0, b"s"].queues[b"g"])

    for _ in range(3):
        reader.send(*wait, "STREAMS", "s", ">")
        running.until_blocked(1)
        running.look(note_queue)
        client.call("XADD", "s", "*", "f", "v")
        reader.read()

    assert len(set(queues)) == 3  # A queue that comes back revives its old retries.


def test_a_repeated_wait_stands_behind_who_came_in_between(
    running: RunningServer,
) -> None:
    client, first, second = (running.connect() for _ in range(3))
    first.send("BLPOP", "s", "t", 0)
    running.until_blocked(1)
    client.call("RPUSH", "s", "a")
    assert first.read() == [b"s", b"a"]

    second.send("BLPOP", "t", 0)
    running.until_blocked(1)
    first.send("BLPOP", "s", "t", 0)
    running.until_blocked(2)
    client.call("RPUSH", "t", "b", "c")

    assert (second.read(), first.read()) == ([b"t", b"b"], [b"t", b"c"])
    assert not running.look(lambda server: server.waiters.keys)


@pytest.mark.parametrize("first_ms", [100, 100_000])
def test_each_wait_of_a_connection_ends_at_its_own_time(
    running: RunningServer, first_ms: int
) -> None:
    client, reader = running.connect(), running.connect()
    reader.send("XREAD", "BLOCK", first_ms, "STREAMS", "s", "$")
    running.until_blocked(1)
    client.call("XADD", "s", "1-1", "f", "v")
    reader.read()

    began_ms = running.look(lambda server: server.clock.now_ms())
    assert reader.call("XREAD", "BLOCK", 300, "STREAMS", "s", "$") is None
    assert running.look(lambda server: server.clock.now_ms()) >= began_ms + 300
    assert running.look(lambda server: server.waiters.deadlines.next_ms()) is None


def test_one_exec_of_several_entries_serves_as_many_waiters(
    running: RunningServer,
) -> None:
    client = running.connect()
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    waiters = [wait_in_group(running, f"c{number}") for number in range(3)]

    client.call("MULTI")
    for number in range(1, 4):
        client.call("XADD", "s", f"{number}-1", "f", "v")
    client.call("EXEC")

    assert [ids(waiter.read()) for waiter in waiters] == [[b"1-1"], [b"2-1"], [b"3-1"]]


def test_every_reader_without_a_group_gets_the_entry(running: RunningServer) -> None:
    readers = [running.connect() for _ in range(3)]
    for reader in readers:
        reader.send("XREAD", "BLOCK", 0, "STREAMS", "s", "$")
    running.until_blocked(3)

    running.connect().call("XADD", "s", "1-1", "f", "v")

    assert [ids(reader.read()) for reader in readers] == [[b"1-1"]] * 3


def test_a_waiter_whose_client_is_gone_gets_nothing_and_blocks_nobody(
    running: RunningServer,
) -> None:
    client = running.connect()
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    gone, next_one = wait_in_group(running, "gone"), wait_in_group(running, "next")

    gone.close()
    running.until_blocked(1)
    client.call("XADD", "s", "1-1", "f", "v")

    assert ids(next_one.read()) == [b"1-1"]


def test_a_wait_ends_at_its_first_deadline_however_often_it_was_woken(
    running: RunningServer,
) -> None:
    client, waiter = running.connect(), running.connect()
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    waiter.send(
        *("XREADGROUP", "GROUP", "g", "c", "BLOCK", 300, "STREAMS", "s", ">"),
    )
    running.until_blocked(1)
    deadline = running.look(lambda server: server.waiters.deadlines.next_ms())

    client.call("XGROUP", "SETID", "s", "g", "$")  # wakes, and finds nothing

    assert running.look(lambda server: server.waiters.deadlines.next_ms()) == deadline
    assert waiter.read() is None
    assert running.look(lambda server: server.clock.now_ms()) >= (deadline or 0)


def test_a_blocked_reader_of_a_destroyed_group_is_told(running: RunningServer) -> None:
    client = running.connect()
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    waiter = wait_in_group(running, "c")

    client.call("XGROUP", "DESTROY", "s", "g")

    with pytest.raises(Refused):
        waiter.read()


@pytest.mark.parametrize("error", [False, True])
def test_client_unblock_ends_a_wait(running: RunningServer, error: bool) -> None:
    waiter, client = running.connect(), running.connect()
    number = waiter.call("CLIENT", "ID")
    waiter.send("XREAD", "BLOCK", 0, "STREAMS", "s", "$")
    running.until_blocked(1)

    assert client.call("CLIENT", "UNBLOCK", number, *["ERROR"] * error) == 1
    assert client.call("CLIENT", "UNBLOCK", number) == 0

    if error:
        with pytest.raises(Refused, match="unblocked via CLIENT UNBLOCK"):
            waiter.read()
    else:
        assert waiter.read() is None


def test_a_lapsed_claim_wakes_a_waiter_without_any_command(
    running: RunningServer,
) -> None:
    client = running.connect()
    client.call("CONFIG", "SET", "group-visibility-timeout-ms", 50)
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    dead, alive = (wait_in_group(running, name) for name in ("dead", "alive"))

    client.call("XADD", "s", "1-1", "f", "v")

    assert ids(dead.read()) == ids(alive.read()) == [b"1-1"]


def test_idle_waiters_set_no_timer(running: RunningServer) -> None:
    clients = [running.connect() for _ in range(20)]
    for client in clients:
        client.send("XREAD", "BLOCK", 0, "STREAMS", "s", "$")
    running.until_blocked(20)

    assert running.look(lambda server: server.waiters.deadlines.next_ms()) is None


def test_at_the_cap_a_waiter_with_noack_is_served_past_those_without(
    running: RunningServer,
) -> None:
    client = running.connect()
    client.call("CONFIG", "SET", "group-max-in-flight", "1")
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    client.call("XADD", "s", "1-1", "f", "v")
    client.call("XREADGROUP", "GROUP", "g", "holder", "STREAMS", "s", ">")
    capped = wait_in_group(running, "capped")
    reader = running.connect()
    reader.send(
        *("XREADGROUP", "GROUP", "g", "reader", "BLOCK", 0, "NOACK"),
        *("STREAMS", "s", ">"),
    )
    running.until_blocked(2)

    for number in (2, 3):
        client.call("XADD", "s", f"{number}-1", "f", "v")

    assert ids(reader.read()) == [b"2-1"]
    assert not capped.has_reply()
    client.call("XACK", "s", "g", "1-1")
    assert ids(capped.read()) == [b"3-1"]


@pytest.mark.parametrize("in_multi", [False, True])
def test_a_higher_cap_of_the_server_wakes_who_waits_at_the_old_one(
    running: RunningServer, in_multi: bool
) -> None:
    client = running.connect()
    client.call("CONFIG", "SET", "group-max-in-flight", "1")
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    for number in (1, 2):
        client.call("XADD", "s", f"{number}-1", "f", "v")
    client.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
    waiter = wait_in_group(running, "c1")

    if in_multi:
        client.call("MULTI")
    client.call("CONFIG", "SET", "group-max-in-flight", "2")
    if in_multi:
        client.call("EXEC")

    assert ids(waiter.read()) == [b"2-1"]


@pytest.mark.slow
def test_waits_that_ended_early_leave_nothing_behind(running: RunningServer) -> None:
    day_ms = 86_400_000
    with running.connect() as reader, running.connect() as writer:
        for number in range(200):
            reader.send("XREAD", "BLOCK", day_ms, "STREAMS", "s", "$")
            running.until_blocked(1)
            writer.call("XADD", "s", "*", "f", number)
            reader.read()

    assert running.look(lambda server: len(server.waiters.deadlines)) <= 70


# --- with CLAIM


@pytest.fixture
def client(running: RunningServer) -> Peer:
    """Of a group whose claims do not lapse while a test runs."""
    client = running.connect()
    client.call("CONFIG", "SET", "group-visibility-timeout-ms", 600_000)
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    return client


def ask_to_claim(running: RunningServer, consumer: str, idle_ms: int) -> Peer:
    client = running.connect()
    client.send(
        *("XREADGROUP", "GROUP", "g", consumer, "BLOCK", 0, "CLAIM", idle_ms),
        *("STREAMS", "s", ">"),
    )
    return client


def wait_to_claim(running: RunningServer, consumer: str, idle_ms: int) -> Peer:
    """Nothing may be idle for so long before it stands in line."""
    before = running.look(lambda server: server.waiters.count)
    client = ask_to_claim(running, consumer, idle_ms)
    running.until_blocked(before + 1)
    return client


def claims_of(reply: Any) -> list[tuple[bytes, int]]:
    """Each ID, and how often it had been handed out; it was idle for long enough."""
    [[_, entries]] = reply
    return [(id_, deliveries) for id_, _, _, deliveries in entries]


@pytest.mark.parametrize("mode", ["lease", "redis"])
def test_a_dead_workers_claims_come_to_who_waits_for_them(
    running: RunningServer, client: Peer, mode: str
) -> None:
    client.call("XGROUP", "CONFIG", "SET", "s", "g", "mode", mode)
    client.call("XADD", "s", "1-1", "f", "v")
    client.call("XREADGROUP", "GROUP", "g", "dead", "STREAMS", "s", ">")

    waiter = ask_to_claim(running, "alive", 100)

    [[_, [[id_, _, idle_ms, deliveries]]]] = waiter.read()
    assert (id_, deliveries) == (b"1-1", 1)
    assert idle_ms >= 100
    assert running.look(lambda server: server.waiters.retries_due.next_ms()) is None


def test_a_claim_made_after_the_wait_began_comes_too(
    running: RunningServer, client: Peer
) -> None:
    worker = wait_in_group(running, "worker")
    patient = wait_to_claim(running, "patient", 500_000)
    hasty = wait_to_claim(running, "hasty", 50)
    assert running.look(lambda server: server.waiters.retries_due.next_ms()) is None

    client.call("XADD", "s", "1-1", "f", "v")

    assert ids(worker.read()) == [b"1-1"]
    assert claims_of(hasty.read()) == [(b"1-1", 1)]
    assert not patient.has_reply()


def test_who_stands_behind_one_that_left_gets_the_claim(
    running: RunningServer, client: Peer
) -> None:
    client.call("XADD", "s", "1-1", "f", "v")
    client.call("XREADGROUP", "GROUP", "g", "dead", "STREAMS", "s", ">")
    first = wait_to_claim(running, "first", 500_000)
    second = wait_to_claim(running, "second", 500_000)
    due_ms = running.look(lambda server: server.waiters.retries_due.next_ms())

    first.close()
    running.until_blocked(1)

    assert running.look(lambda server: server.waiters.retries_due.next_ms()) == due_ms
    client.call("XCLAIM", "s", "g", "dead", 0, "1-1", "IDLE", 500_000, "JUSTID")
    assert claims_of(second.read()) == [(b"1-1", 1)]


def test_a_nack_wakes_who_waits_to_claim_in_mode_redis(
    running: RunningServer, client: Peer
) -> None:
    client.call("XGROUP", "CONFIG", "SET", "s", "g", "mode", "redis")
    client.call("XADD", "s", "1-1", "f", "v")
    client.call("XREADGROUP", "GROUP", "g", "worker", "STREAMS", "s", ">")
    plain = wait_in_group(running, "plain")
    waiter = wait_to_claim(running, "claimer", 500_000)

    client.call("XNACK", "s", "g", "FAIL", "IDS", 1, "1-1")

    assert claims_of(waiter.read()) == [(b"1-1", 1)]
    assert not plain.has_reply()


def test_a_paused_group_sets_no_timer_for_claims(
    running: RunningServer, client: Peer
) -> None:
    client.call("XADD", "s", "1-1", "f", "v")
    client.call("XREADGROUP", "GROUP", "g", "dead", "STREAMS", "s", ">")
    client.call("XGROUP", "PAUSE", "s", "g")
    waiter = wait_to_claim(running, "alive", 1)
    assert running.look(lambda server: server.waiters.retries_due.next_ms()) is None

    client.call("XGROUP", "RESUME", "s", "g")

    assert claims_of(waiter.read()) == [(b"1-1", 1)]


def test_a_node_that_outlived_its_wait_holds_nobody_up(running: RunningServer) -> None:
    client = running.connect()
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    _, live = (wait_in_group(running, name) for name in ("lost", "live"))

    def lose_the_node(server: Server) -> None:
        connection = next(each for each in server.connections() if each.waiter)
        connection.waiter.clear()
        connection.kill()

    running.look(lose_the_node)
    client.call("XADD", "s", "1-1", "f", "v")

    assert ids(live.read()) == [b"1-1"]
    assert not running.look(lambda server: server.waiters.keys)


@pytest.mark.parametrize("line", ["BLPOP s 0", "XREAD BLOCK 0 STREAMS s $"])
def test_the_walk_over_a_circular_queue_ends(running: RunningServer, line: str) -> None:
    for _ in range(2):
        running.connect().send(*line.split())
    running.until_blocked(2)

    def walk(server: Server) -> int:
        key = server.waiters.keys[0, b"s"]
        (queue,) = key.queues[None]
        queue.last.after = queue.first
        for connection in server.connections():
            connection.waiter.parked, connection.waiter = False, None
        return len(list(key.candidates()))

    assert running.look(walk) == 2

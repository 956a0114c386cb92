"""Nothing that saw a change leaves before the change is durable."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from threading import get_ident

import pytest

from felixresp.config import Settings, Value
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.server.dataset import TICK_MS
from felixresp.server.server import Server
from felixresp.storage.base import Batch
from felixresp.storage.local.disk import Disk
from tests.server.running import RunningServer, journal_store
from tests.support.memory_store import Deferred, MemoryStore
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess, free_port
from tests.support.waiting import until
from tests.support.wire import Wire, entry_ids

ALL = 1000  # batches: every one that waits
# A read that also created its consumer would wait in any case.
GROUP = "XADD s 1-1 f v", "XGROUP CREATE s g 0", "XGROUP CREATECONSUMER s g alice"
DURABLE = "XGROUP CONFIG SET s g durable-claims yes"
READ = "XREADGROUP GROUP g alice STREAMS s >"
ENTRY = [b"1-1", [b"f", b"v"]]


@pytest.fixture
def store() -> MemoryStore:
    return MemoryStore(Settings(), deferred=Deferred())


@pytest.fixture
def running(store: MemoryStore) -> Iterator[RunningServer]:
    with RunningServer(store) as server:
        yield server
        server.look(lambda _: store.finish(ALL))


@pytest.mark.parametrize(
    ("before", "command", "reply"),
    [
        ([], "SET k v", b"OK"),
        ([*GROUP, READ], "XACK s g 1-1", 1),
        ([*GROUP, DURABLE], READ, [[b"s", [ENTRY]]]),
        ([*GROUP, "XGROUP CONFIG SET s g mode redis"], READ, [[b"s", [ENTRY]]]),
        ([*GROUP, DURABLE, READ], "XCLAIM s g alice 0 1-1", [ENTRY]),
    ],
    ids=["write", "ack", "durable claim", "mode redis", "XCLAIM"],
)
def test_a_reply_waits_for_its_commit(running, store, before, command, reply) -> None:
    client = running.connect()
    for line in before:
        client.send(*line.split())
        until(
            lambda: (running.look(lambda _: store.finish(ALL)), client.has_reply())[1]
        )
        client.read()
    done = running.look(lambda server: server.statistics.total)

    client.send(*command.split())
    running.until_processed(done + 1)
    assert not client.has_reply()
    running.look(lambda _: store.finish(ALL))

    assert client.read() == reply


def test_a_read_that_saw_the_change_waits_too(
    running: RunningServer, store: MemoryStore
) -> None:
    writer, reader = running.connect(), running.connect()
    done = running.look(lambda server: server.statistics.total)

    writer.send("SET", "k", "v")
    running.until_processed(done + 1)
    reader.send("GET", "k")
    running.until_processed(done + 2)
    assert not reader.has_reply()
    running.look(lambda _: store.finish(ALL))

    assert reader.read() == b"v"


def test_errors_and_the_end_stay_behind_a_held_reply(
    running: RunningServer, store: MemoryStore
) -> None:
    client = running.connect_raw()
    done = running.look(lambda server: server.statistics.total)

    client.sendall(b"SET k v\r\nNOSUCH\r\nQUIT\r\n")
    running.until_processed(done + 2)  # The unknown one does not count.
    running.look(lambda _: store.finish(ALL))

    replies = bytearray()
    while chunk := client.recv(1000):
        replies += chunk
    assert replies.split(b"\r\n")[0] == b"+OK"
    assert replies.split(b"\r\n")[1].startswith(b"-ERR unknown command")
    assert replies.endswith(b"\r\n+OK\r\n")


def test_a_blocked_reader_is_not_handed_what_is_not_durable(
    running: RunningServer, store: MemoryStore
) -> None:
    reader, writer = running.connect(), running.connect()
    reader.send("XREAD", "BLOCK", 0, "STREAMS", "s", "$")
    running.until_blocked(1)

    writer.send("XADD", "s", "1-1", "f", "v")
    running.until_blocked(0)
    assert not reader.has_reply()
    running.look(lambda _: store.finish(ALL))

    assert entry_ids(reader.read()) == [b"1-1"]


def test_a_client_killed_before_its_reply_left_gives_its_claims_back(
    running: RunningServer, store: MemoryStore
) -> None:
    setup, dead, alive = (running.connect() for _ in range(3))
    setup.send("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    dead.send("XREADGROUP", "GROUP", "g", "dead", "BLOCK", 0, "STREAMS", "s", ">")
    running.until_blocked(1)
    setup.send("XADD", "s", "1-1", "f", "v")
    running.until_blocked(0)

    dead.close()
    running.until(lambda server: len(server.clients()) == 2)
    alive.send("XREADGROUP", "GROUP", "g", "alive", "STREAMS", "s", ">")
    setup.send("XPENDING", "s", "g", "-", "+", 10)
    running.until(lambda server: not server.dataset.committer.idle)
    running.look(lambda _: store.finish(ALL))

    assert entry_ids(alive.read()) == [b"1-1"]
    assert [setup.read() for _ in range(2)][1] == b"1-1"
    running.look(lambda _: store.finish(ALL))
    ((_, consumer, _, deliveries),) = setup.read()
    assert (consumer, deliveries) == (b"alive", 1)


def test_with_an_interval_replies_do_not_wait() -> None:
    store = MemoryStore(Settings(), deferred=Deferred())
    with RunningServer(store, durability="interval 60000") as running:
        client = running.connect()

        assert client.call("SET", "k", "v") == b"OK"
        assert client.call("GET", "k") == b"v"
        running.look(lambda server: server.dataset.committer.commit())
        running.look(lambda _: store.finish(ALL))


def test_replies_stop_while_the_store_does_not_keep_the_interval(
    store: MemoryStore,
) -> None:
    with RunningServer(store, durability="interval 20") as running:
        client = running.connect()
        assert client.call("SET", "k", "1") == b"OK"
        running.until(lambda server: server.dataset.committer.watermark)
        done = running.look(lambda server: server.statistics.total)

        client.send("SET", "k", "2")
        running.until_processed(done + 1)

        assert not client.has_reply()
        running.look(lambda _: store.finish(ALL))
        assert client.read() == b"OK"
        running.until(lambda server: server.dataset.committer.submitted == 2)
        running.look(lambda _: store.finish(ALL))


def test_changes_are_encoded_as_they_come_and_committed_in_order() -> None:
    """However many there are, also when none is left to encode at the commit."""

    class Store(MemoryStore):
        def submit(self, batch: Batch | None) -> int:
            assert batch is not None
            left.append(len(batch.changes))
            return super().submit(batch)

    left: list[int] = []
    store, counts = Store(Settings()), [*range(60, 70), 1000]
    with RunningServer(store, durability="interval 60000") as running:
        client = running.connect()
        for count in counts:
            client.call_many([("APPEND", f"k{count}", f"{n},") for n in range(count)])
            client.call("WAITAOF", 1, 0, 0)
        assert len(left) == len(counts)

    assert min(left) == 0
    assert max(left) < 100
    with RunningServer(store) as running:
        client = running.connect()
        for count in counts:
            expected = b"".join(b"%d," % n for n in range(count))
            assert client.call("GET", f"k{count}") == expected


@pytest.mark.slow
@pytest.mark.parametrize(
    ("durability", "command"),
    [("interval 60000", "WAITAOF 1 0 0"), ("interval 60000", "SAVE"), ("none", "SAVE")],
)
@pytest.mark.parametrize("kept_in", ["directory", "database"])
def test_what_was_waited_for_survives_a_kill(
    request: pytest.FixtureRequest,
    tmp_path: Path,
    durability: str,
    kept_in: str,
    command: str,
) -> None:
    flags = [f"--durability={durability}"]
    if kept_in == "database":
        flags += store_flags(request.getfixturevalue("database"))
    pieces = [b"%d," % number for number in range(1000)]
    start = partial(ServerProcess.start, tmp_path, *flags, port=free_port())

    with start() as server, Wire(server.port) as client:
        client.call_many([("APPEND", "k", piece) for piece in pieces])
        client.call(*command.split())
        server.kill()

    with start() as server, Wire(server.port) as client:
        assert client.call("GET", "k") == b"".join(pieces)


@pytest.mark.slow
def test_a_reload_answers_those_whose_changes_were_on_their_way(
    tmp_path: Path, database: str
) -> None:
    flags = store_flags(database)
    start = partial(ServerProcess.start, tmp_path, *flags, port=free_port())
    commands = ("SET", "k", "v"), ("DEBUG", "RELOAD"), ("APPEND", "k", "w")

    with start() as server, Wire(server.port) as client:
        assert client.call_many(commands) == [b"OK", b"OK", 2]
        server.kill()

    with start() as server, Wire(server.port) as client:
        assert client.call("GET", "k") == b"vw"


@pytest.mark.parametrize("under_way", [False, True])
@pytest.mark.parametrize("durability", ["always", "interval 60000"])
def test_waitaof_waits_for_changes_that_no_reply_did(
    store: MemoryStore, durability: str, under_way: bool
) -> None:
    """A delivery is one, with any durability. Nobody else waits."""
    with RunningServer(store, durability=durability) as running:
        client, other = running.connect(), running.connect()
        client.send("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
        client.send("XGROUP", "CREATECONSUMER", "s", "g", "c")
        client.send("XADD", "s", "1-1", "f", "v")
        running.until_processed(3)
        running.look(lambda _: store.finish(ALL))
        assert [client.read() for _ in range(3)] == [b"OK", 1, b"1-1"]
        client.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
        if under_way:
            running.look(lambda server: server.dataset.committer.commit())
        done = running.look(lambda server: server.statistics.total)

        client.send("WAITAOF", 1, 0, 0)
        client.send("PING")
        running.until_processed(done + 2)

        assert other.call("XLEN", "s") == 1
        assert not client.has_reply()
        running.look(lambda _: store.finish(ALL))
        assert [client.read(), client.read()] == [[1, 0], b"PONG"]


@pytest.mark.parametrize(
    ("durability", "command", "late"),
    [
        ("always", "WAITAOF 1 0 20", [0, 0]),
        ("always", "WAIT 1 20", 0),
        ("interval 60000", "WAITAOF 1 0 20", [0, 0]),
        ("interval 60000", "WAITAOF 0 1 20", [0, 0]),
    ],
)
def test_waiting_for_a_stalled_store_ends_at_the_timeout(
    store: MemoryStore, durability: str, command: str, late: object
) -> None:
    with RunningServer(store, durability=durability) as running:
        writer, client = running.connect(), running.connect()
        done = running.look(lambda server: server.statistics.total)
        writer.send("SET", "k", "v")
        running.until_processed(done + 1)

        assert client.call(*command.split()) == late

        client.send("WAITAOF", 1, 0, 600_000)
        running.until_processed(done + 3)
        assert not client.has_reply()
        running.look(lambda _: store.finish(ALL))
        assert client.read() == [1, 0]
        assert client.call("PING") == b"PONG"


def test_a_timeout_lets_no_other_reply_overtake_its_change(store: MemoryStore) -> None:
    with RunningServer(store) as running:
        client, other = running.connect(), running.connect()
        done = running.look(lambda server: server.statistics.total)
        for command in ("SET k v", "WAITAOF 1 0 1", "GET k"):
            client.send(*command.split())
        running.until_processed(done + 3)

        assert other.call("WAITAOF", 1, 0, 20) == [0, 0]
        other.send("GET", "k")
        running.until_processed(done + 5)

        assert not client.has_reply()
        assert not other.has_reply()
        running.look(lambda _: store.finish(ALL))
        assert [client.read() for _ in range(3)] == [b"OK", [0, 0], b"v"]


def test_with_durability_none_replies_do_not_wait() -> None:
    store = MemoryStore(Settings(), deferred=Deferred())
    with RunningServer(store, durability="none") as running:
        client, waiter = running.connect(), running.connect()
        client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
        waiter.send(*("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">"))
        running.until_blocked(1)

        assert client.call("XADD", "s", "1-1", "f", "v") == b"1-1"
        assert entry_ids(waiter.read()) == [b"1-1"]
        running.until(lambda server: server.dataset.committer.open_seq > 1)
        running.look(lambda _: store.finish(ALL))


class CountingDisk(Disk):
    """Counts the syncs of the thread that serves, not of the one that prepares
    segments."""

    def __init__(self) -> None:
        self.syncs: Counter[int] = Counter()

    def sync(self, file: int) -> None:
        self.syncs[get_ident()] += 1
        super().sync(file)


class WatchingDisk(Disk):
    """Notes what was so at each call of the thread that serves, once it is known."""

    def __init__(self) -> None:
        self.unblocker = 0  # that thread
        self.look: Callable[[], object] = lambda: None
        self.seen: list[tuple[str, object]] = []

    def pwrite(self, file: int, data: bytes, offset: int) -> int:
        if data.startswith(b"felixend"):  # how far the journal reached the disk
            self._note("note")
        return super().pwrite(file, data, offset)

    def fadvise(self, file: int, offset: int, length: int, advice: int) -> None:
        self._note("start")
        super().fadvise(file, offset, length, advice)

    def sync(self, file: int) -> None:
        self._note("sync")
        super().sync(file)

    def _note(self, call: str) -> None:
        if get_ident() == self.unblocker:
            self.seen.append((call, self.look()))


@pytest.mark.parametrize(
    ("durable_claims", "option", "blocked_at_start"),
    [("no", "", 1), ("yes", "", 0), ("yes", "CLAIM 60000", 0), ("no", "NOACK", 0)],
    ids=["while it is served", "with its claim", "with CLAIM", "with its end"],
)
def test_the_disk_writes_the_entry_that_woke_a_reader(
    tmp_path: Path, durable_claims: str, option: str, blocked_at_start: int
) -> None:
    settings: dict[str, Value] = {"group_durable_claims": durable_claims}
    disk = WatchingDisk()
    store = journal_store(tmp_path, disk, **settings)
    with RunningServer(store, **settings) as running:
        reader, writer = running.connect(), running.connect()
        writer.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
        read = f"XREADGROUP GROUP g c BLOCK 0 {option} STREAMS s >"
        reader.send(*read.split())
        running.until_blocked(1)
        server = running.server
        disk.look = lambda: (
            server.waiters.count,
            reader.has_reply() or writer.has_reply(),
        )
        disk.unblocker = running.look(lambda _: get_ident())

        writer.send("XADD", "s", "1-1", "f", "v")
        until(lambda: disk.seen)
        # A connection is for one thread at a time, so the disk looks no more.
        running.look(lambda _: setattr(disk, "serving", 0))

        assert entry_ids(reader.read()) == [b"1-1"]
        assert writer.read() == b"1-1"
        assert disk.seen[:2] == [
            ("start", (blocked_at_start, False)),
            ("sync", (0, False)),
        ]
        running.until(lambda server: server.dataset.committer.idle)  # the claim too

    keyspace = Keyspace(Settings())
    again = journal_store(tmp_path)
    again.open(keyspace)
    again.close()
    stream = keyspace.stream(0, b"s")
    assert stream is not None
    assert len(stream.groups[b"g"].pending) == (option != "NOACK")


@pytest.mark.parametrize("durability", ["none", "interval 20", "always"])
def test_what_was_answered_is_there_after_a_clean_stop(
    tmp_path: Path, durability: str
) -> None:
    settings: dict[str, Value] = {"durability": durability}
    with RunningServer(journal_store(tmp_path, **settings), **settings) as running:
        client = running.connect()
        for number in range(1, 51):
            client.call("XADD", "s", f"{number}-1", "f", "v")

    again = journal_store(tmp_path, **settings)
    keyspace = Keyspace(Settings())
    found = again.open(keyspace)
    again.close()

    assert (found.entries, found.clean) == (50, True)


@pytest.mark.parametrize("durability", ["none", "interval 20"])
def test_changes_reach_the_journal_soon_without_being_waited_for(
    tmp_path: Path, durability: str
) -> None:
    settings: dict[str, Value] = {"durability": durability}
    disk = CountingDisk()
    store = journal_store(tmp_path, disk, **settings)
    with RunningServer(store, **settings) as running:
        client = running.connect()
        syncs = running.look(lambda _: disk.syncs[get_ident()])
        committer = running.server.dataset.committer
        durable = committer.durable

        client.call("SET", "k", "v")
        running.until(lambda _: committer.durable > durable)

        synced = running.look(lambda _: disk.syncs[get_ident()]) > syncs
    assert synced == (durability != "none")


def test_a_checkpoint_that_a_commit_began_goes_on_at_once(tmp_path: Path) -> None:
    settings: dict[str, Value] = {"checkpoint_bytes": 64 * 1024}
    store = journal_store(tmp_path, **settings)

    def next_tick_ms(server: Server) -> int:
        due_ms = server.dataset.tick_due_ms
        return 0 if due_ms is None else due_ms - server.clock.now_ms()

    with RunningServer(store, **settings) as running:
        client = running.connect()
        client.call("XADD", "s", "*", "f", "v")
        running.until(lambda server: next_tick_ms(server) > TICK_MS)

        for _ in range(2):  # the second one finds that it is due
            client.call("XADD", "s", "*", "f", b"v" * 100_000)

        assert running.look(next_tick_ms) <= TICK_MS


def test_replies_have_left_when_the_store_may_wait() -> None:
    answered: list[bool] = []

    class Behind(MemoryStore):
        def after_commit(self) -> None:
            answered.append(client.has_reply())

    with RunningServer(Behind(Settings())) as running:
        client = running.connect()
        client.send("XADD", "s", "1-1", "f", "v")
        running.until(lambda _: answered)

        assert answered[0]
        assert client.read() == b"1-1"


def test_the_replies_leave_before_the_journals_end_is_noted(tmp_path: Path) -> None:
    disk = WatchingDisk()
    with RunningServer(journal_store(tmp_path, disk)) as running:
        reader, writer = running.connect(), running.connect()
        reader.send("XREAD", "BLOCK", 0, "STREAMS", "s", "0")
        running.until_blocked(1)
        disk.look = lambda: (reader.has_reply(), writer.has_reply())
        disk.unblocker = running.look(lambda _: get_ident())

        writer.send("XADD", "s", "1-1", "f", "v")
        running.until(lambda _: len(disk.seen) >= 3)

        assert disk.seen == [
            ("start", (False, False)),
            ("sync", (False, False)),
            ("note", (True, True)),
        ]
        assert entry_ids(reader.read()) == [b"1-1"]
        assert writer.read() == b"1-1"

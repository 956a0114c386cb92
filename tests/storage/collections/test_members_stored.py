"""Hashes, sets and sorted sets through checkpoints, failures and restarts."""

import gc
from collections import Counter
from random import Random

import pytest

from felixresp.engine.collections.collection import CollectionSnapshot
from felixresp.engine.collections.deltas import PUT, REMOVE
from felixresp.engine.collections.hash_value import EXPIRE, UPDATE, Hash, pack_time
from felixresp.engine.collections.set_value import SetValue
from felixresp.engine.collections.sorted_set import SortedSet, pack_score
from felixresp.engine.keys.databases import swap
from felixresp.storage.base import Corrupt
from felixresp.storage.checkpoint import image
from felixresp.storage.checkpoint.backup_file import BackupFile, write_chunks
from felixresp.storage.checkpoint.image import WriteFailed
from tests.storage.harness import JournalHarness, small
from tests.storage.postgresql.harness import PostgresHarness
from tests.support.state import describe

SETTINGS = {"checkpoint_bytes": 2**30, "journal_segment_bytes": 2**20}


def edit(harness, cls, key, op, words):
    keyspace = harness.keyspace
    value = keyspace.get(0, key)
    if value is None:
        value = cls(keyspace.ledger, keyspace.ledger.number(), 0, key)
        keyspace.add(value)
    keyspace.edit(value, op, words, b"")
    return value


def fill(harness, numbers, data=b"v" * 30, key=b"h"):
    words = [word for number in numbers for word in (b"%d" % number, data)]
    return edit(harness, Hash, key, PUT, words)


def save(harness):
    harness.commit()
    assert harness.store.checkpoint(wait=True)


def stored(harness):
    """The records of the last checkpoint, by part and key."""
    with harness.store._checkpointer._image.reader() as reader:
        parts = ("values", "deltas", "garbage")
        return {(p, key): data for p in parts for key, data in reader.rows(p)}


def size_of(records):
    return sum(map(len, records.values()))


class Model:
    """Plain dicts that get the same random changes as the keyspace."""

    def __init__(self, harness, seed):
        self.harness = harness
        self.random = Random(seed)
        self.keys = {}  # (db, key): (type, members)

    def check(self):
        found = describe(self.harness.keyspace)["keys"]
        assert {at: v["members"] for at, v in found.items()} == {
            at: members for at, (_, members) in self.keys.items()
        }

    def change(self):
        random = self.random
        key = random.choice((b"a", b"a", b"b", b"c"))
        fresh = random.choice((Hash, Hash, SetValue, SortedSet)), {}
        cls, members = self.keys.get((0, key), fresh)
        count = random.choice((1, 1, 5, 40, 150))
        names = [b"%020d" % random.randrange(400) for _ in range(count)]
        present = [name for name in names if name in members]
        choice = random.random()
        if choice < 0.35 and present:
            edit(self.harness, cls, key, REMOVE, present)
            for name in present:
                members.pop(name, None)
        elif choice < 0.5 and present and cls is Hash:
            self._expire(key, members, present[0])
        else:
            self._put(cls, key, members, names)
        self.keys[0, key] = cls, members
        if not members:
            del self.keys[0, key]

    def _put(self, cls, key, members, names):
        number = self.random.randrange(1000)
        data, held = b"%d" % number * 9, float(number)
        if cls is Hash:
            words, held = [word for name in names for word in (name, data)], data
        elif cls is SortedSet:
            words = [word for name in names for word in (name, pack_score(held))]
        else:
            words, held = names, b""
        edit(self.harness, cls, key, PUT, words)
        members.update(dict.fromkeys(names, held))

    def _expire(self, key, members, name):
        expire_ms = self.random.randrange(1, 10**12)
        edit(self.harness, Hash, key, EXPIRE, [name, pack_time(expire_ms)])
        edit(self.harness, Hash, key, UPDATE, [name, b"kept"])
        members[name] = b"kept", expire_ms

    def handle_key(self):
        keyspace, keys = self.harness.keyspace, self.keys
        key, other = self.random.sample((b"a", b"b", b"c"), 2)
        action = self.random.choice(("drop", "rename", "copy", "copy", "swap", "flush"))
        if action == "swap":
            swap(keyspace, 0, 1)
            self.keys = {(1 - db, key): held for (db, key), held in keys.items()}
        elif action == "flush":
            keyspace.flush(0)
            self.keys = {at: held for at, held in keys.items() if at[0]}
        elif (value := keyspace.get(0, key)) is None:
            return
        elif action == "drop":
            keyspace.drop(value)
            del keys[0, key]
        elif action == "rename":
            keyspace.rename(value, 0, other)
            keys[0, other] = keys.pop((0, key))
        else:
            self.harness.copy(key, other, outside=True)
            keys[0, other] = keys[0, key][0], dict(keys[0, key][1])

    def end_checkpoint(self):
        """It succeeds, fails, or is committed but not confirmed."""
        checkpointer = self.harness.store._checkpointer
        records = checkpointer._image
        write, outcome = records.write, self.random.random()

        def fail(*arguments):
            if outcome < 0.15:
                write(*arguments)
            raise WriteFailed

        if outcome < 0.3:
            records.write = fail
        checkpointer.finish()
        records.write = write

    def step(self):
        harness, choice = self.harness, self.random.random()
        checkpointer, maintenance = (
            harness.store._checkpointer,
            harness.keyspace.ledger.maintenance,
        )
        maintenance.unpacked.count_max = 1
        if choice < 0.72:
            self.change()
        elif choice < 0.75:
            self.handle_key()
        elif choice < 0.8 and maintenance.compacting:
            maintenance.compact_page()
        elif choice < 0.82:
            maintenance.free_part()
        elif choice < 0.98 and checkpointer.running:
            self.end_checkpoint()
        else:
            harness.commit()
            harness.finish()
            if choice >= 0.98:
                self.check()
                harness.crash()
                self.check()
            elif not checkpointer.running:
                checkpointer.begin()

    def run(self, steps):
        self.harness.open()
        for _ in range(steps):
            self.step()
        self.harness.commit()
        self.harness.finish()
        self.harness.stop()
        self.check()
        self.harness.close()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_random_changes_survive_cuts_failures_and_crashes(tmp_path, seed):
    Model(JournalHarness(tmp_path, small(**SETTINGS)), seed).run(500)


@pytest.mark.slow
def test_so_they_do_in_postgresql(database):
    Model(PostgresHarness(database, small(**SETTINGS)), 9).run(100)


@pytest.mark.parametrize("size", [129, 512, 513])
def test_a_hash_keeps_its_order_as_long_as_in_redis(harness, size):
    fields = fill(harness, reversed(range(size))).members().names()
    harness.stop()
    value = harness.keyspace.get(0, b"h")

    assert sorted(value.members().names()) == sorted(fields)
    is_ordered = value.members().names() == sorted(fields, key=int, reverse=True)
    assert is_ordered == (value.encoding() == b"listpack") == (size <= 512)
    assert all(value.get(field, 0) is not None for field in fields)


def test_a_change_of_a_large_hash_writes_only_that_change(harness):
    fill(harness, range(5000))
    save(harness)
    before, journal_bytes = stored(harness), harness.store.written_bytes

    for number in range(100):
        fill(harness, [number], b"changed")
    save(harness)

    written = dict(stored(harness).items() - before.items())
    assert size_of(written) < 100 * 15
    assert harness.store.written_bytes - journal_bytes < 100 * 48


def test_deltas_are_compacted_without_rewriting_the_hash_at_once(harness):
    fill(harness, range(1500))
    save(harness)
    whole_bytes, random, sizes, writes = size_of(stored(harness)), Random(1), [], []

    for _ in range(40):
        before = stored(harness)
        fill(harness, random.sample(range(1500), 100))
        save(harness)
        sizes.append(size_of(after := stored(harness)))
        writes.append(size_of(dict(after.items() - before.items())))

    assert max(sizes) < 4 * whole_bytes
    assert max(writes) < whole_bytes / 3


def test_a_resting_server_finishes_a_compaction(harness):
    fill(harness, range(2000))
    fill(harness, [0], b"x" * 500_000)
    save(harness)
    fill(harness, [0], b"")
    save(harness)
    assert size_of(stored(harness)) > 500_000

    harness.checkpoint()

    assert size_of(stored(harness)) < 100_000


def test_values_that_come_and_go_cost_a_checkpoint_nothing(harness, monkeypatch):
    calls = Counter()
    write = image.write

    def count(writer, values, dropped):
        hashes = [value for value in values if isinstance(value, CollectionSnapshot)]
        calls.update(values=len(hashes), dropped=len(dropped))
        write(writer, values, dropped)

    monkeypatch.setattr(image, "write", count)
    fill(harness, [1], key=b"stored")
    save(harness)
    harness.keyspace.drop(harness.keyspace.get(0, b"stored"))
    for size in (1, 600) * 10:
        harness.keyspace.drop(fill(harness, range(size)))
    save(harness)

    assert calls == {"values": 1, "dropped": 1}
    assert stored(harness) == {}


def test_dropped_hashes_leave_no_records(database):
    harness = PostgresHarness(database, small(**SETTINGS))
    harness.open()
    kept = fill(harness, range(600))
    save(harness)
    before = stored(harness)
    for number in range(120):
        fill(harness, [1], key=b"%d" % number).make_large()
    save(harness)

    for value in list(harness.keyspace.databases[0].values()):
        if value is not kept:
            harness.keyspace.drop(value)
    save(harness)

    assert stored(harness) == before
    harness.finish()
    harness.close()


@pytest.mark.parametrize(
    "drop",
    [
        lambda keyspace, value: keyspace.drop(value),
        lambda keyspace, _: keyspace.flush(None),
        lambda keyspace, _: keyspace.set_string(0, b"h", b"text"),
        lambda keyspace, _: keyspace.expire_due(10),
    ],
    ids=["DEL", "FLUSHALL", "SET", "expiry"],
)
def test_a_large_hash_is_freed_a_page_at_a_time(harness, drop):
    value = fill(harness, range(5000))
    harness.keyspace.set_expiry(value, 5)
    maintenance = harness.keyspace.ledger.maintenance

    drop(harness.keyspace, value)
    if maintenance.trash == [[value]]:
        maintenance.free_part()

    sizes = [len(page) for pages in maintenance.trash for page in pages]
    assert sum(sizes) == 2 * 5000  # The members, and the delta that was not stored.
    assert max(sizes) < 256
    assert value not in [getattr(o, "value", None) for o in gc.get_referents(value)]
    fill(harness, range(5000), key=b"next")
    assert maintenance.trash == []


def test_flushed_hashes_are_released_one_at_a_time_and_stay_gone(harness):
    keyspace, maintenance = harness.keyspace, harness.keyspace.ledger.maintenance
    values = [fill(harness, range(600), key=key) for key in (b"a", b"b", b"c")]
    edit(harness, Hash, b"a", EXPIRE, [b"0", pack_time(5)])
    fill(harness, [999], bytes(100_000), b"b")
    save(harness)
    edit(harness, Hash, b"b", REMOVE, [b"999"])
    save(harness)
    assert maintenance.compacting

    keyspace.flush(0)
    harness.commit()
    keyspace.expire_due_fields(10)
    while maintenance.compacting:
        maintenance.compact_page()

    assert keyspace.take() == []
    assert [value.length() for value in values] == [600] * 3
    assert not maintenance.large
    assert not maintenance.expiring
    while maintenance.trash:
        maintenance.free_part()
    assert [value.length() for value in values] == [0] * 3
    save(harness)
    harness.crash()
    assert harness.keyspace.size(0) == 0


def test_a_missing_delta_refuses_the_start(harness):
    fill(harness, range(5000))
    save(harness)
    second = sorted(key for part, key in stored(harness) if part == "deltas")[1]
    with harness.store._checkpointer._image._writer(lambda: None) as writer:
        writer.delete("deltas", second)

    with pytest.raises(Corrupt, match="is damaged"):
        harness.crash()


def test_a_backup_has_small_and_large_hashes(harness, tmp_path):
    fill(harness, range(5000))
    fill(harness, range(3), key=b"small")
    edit(harness, Hash, b"h", EXPIRE, [b"7", pack_time(1234)])
    save(harness)
    with harness.store._checkpointer._image.reader() as reader:
        (tmp_path / "backup").write_bytes(b"".join(write_chunks(reader)))

    restored = type(harness.keyspace)(harness.settings)
    image.load(BackupFile(tmp_path / "backup").reader(), restored)

    assert describe(restored) == harness.describe()
    assert restored.next_expiry_ms() == 1234

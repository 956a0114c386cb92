"""Other data of a later release is called that, and nothing repairs or drops it."""

from __future__ import annotations

import struct
from contextlib import contextmanager

import lmdb
import pytest

from felixresp.engine import changes as c
from felixresp.engine.collections.words import pack_edit
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.payload.dump import HEAD_BYTES, write_value
from felixresp.storage.base import Batch, Corrupt, LaterRelease
from felixresp.storage.checkpoint.backup_file import BackupFile, ChunkWriter
from felixresp.storage.formats import records
from felixresp.storage.formats.codec import encode_changes
from felixresp.storage.local.store import JournalStore
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness
from tests.storage.repair.ledger import check
from tests.storage.repair.samples import Layout, contents, repair
from tests.storage.repair.test_command import data_of, refusal
from tests.support.postgresql import execute
from tests.support.server_process import ServerProcess
from tests.support.snapshots import copy_directory
from tests.support.wire import Refused, Wire

LATER = "may be from a later release: "
FORMAT = "its checksum is right, but its format is unknown"
ROW = records.seal(b"k", records.encode_row(b"new"))


def with_99(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([99]) + data[at + 1 :]


def in_body(record: bytes, at: int) -> bytes:
    return with_99(record, len(record) - len(records.value_body(record)) + at)


# By what the refusal says: a table, a part of one of its records, and the new record.
RECORDS = {
    "format version 99": ("state", b"", lambda old: with_99(old, 0)),
    FORMAT: ("state", b"", lambda old: old + b"more"),
    "its checksum is right": ("nodes", b"", lambda old: old[:5]),
    "type 99": ("values", b"large", lambda old: with_99(old, 1)),
    "retention 99": ("values", b"\0tasks", lambda old: in_body(old, 40)),
    "list encoding 99": ("values", b"list", lambda old: in_body(old, 0)),
    "collection encoding 99": ("values", b"zset", lambda old: in_body(old, 0)),
    "operation 99": ("deltas", b"", lambda old: with_99(old, 1)),
    "state of a pending entry 99": ("pending", b"", lambda old: with_99(old, 1)),
    "state of a dead letter 99": ("dead", b"", lambda old: with_99(old, 1)),
    "kind of script 99": ("scripts", b"", lambda old: with_99(old, 1)),
    "group mode 'shiny'": (
        "groups",
        b"redis",
        lambda old: old.replace(b"redis", b"shiny"),
    ),
}


def restored_type(group) -> bytes:
    payload = with_99(write_value(group.stream, 0), HEAD_BYTES - 1)
    return encode_changes([c.Restored(group.stream, 0, b"k", None, payload, 0)])


def created(tag: int) -> bytes:
    return struct.pack("<BQBIQ", c.Created.KIND, 50, tag, 0, 1) + b"k"


EDITED = struct.pack("<BQ", c.Edited.KIND, 50)
CHANGES = {
    "kind of change 250": lambda _: b"\xfa" + bytes(20),
    "type 99": lambda _: created(99),
    "operation 5": lambda _: created(4) + EDITED + pack_edit(5, [b"member"]),
    "group mode 'shiny'": lambda group: encode_changes(
        [c.Configured(group, {"mode": "shiny"}, False, 0, 0)]
    ),
    FORMAT: restored_type,
}


@contextmanager
def table(directory, name):
    with (
        lmdb.open(str(directory / "lmdb"), max_dbs=1) as env,
        env.begin(write=True, db=env.open_db(name.encode())) as txn,
    ):
        yield txn


def rewrite(directory, name, part, change) -> None:
    with table(directory, name) as txn:
        key, data = next(row for row in txn.cursor() if part in row[1])
        txn.put(key, records.seal(key, change(data[: -records.CHECK_BYTES])))


def open_store(directory) -> None:
    JournalStore(directory, small()).open(Keyspace(small()))


def check_refusals(directory, unknown: str) -> None:
    before = data_of(directory)
    with pytest.raises(LaterRelease) as raised:
        open_store(directory)
    changed = {path.name for path, _ in before.items() - data_of(directory).items()}
    assert changed <= {"lock.mdb"}

    for message in (str(raised.value), refusal(directory)):
        assert LATER + unknown in message
        assert message.endswith("; use the release that wrote it")


def journal(harness, change) -> None:
    group = harness.group()
    harness.commit()
    harness.store.submit(Batch([], [change(group)]))
    harness.finish()


@pytest.mark.slow
@pytest.mark.parametrize("unknown", RECORDS)
def test_a_record(stopped, unknown):
    rewrite(stopped, *RECORDS[unknown])

    check_refusals(stopped, unknown)


@pytest.mark.parametrize("unknown", CHANGES)
def test_a_change(harness, tmp_path, unknown):
    journal(harness, CHANGES[unknown])
    copy_directory(harness.directory, tmp_path / "copy")

    check_refusals(tmp_path / "copy", unknown)


def test_a_change_of_a_missing_value_is_damage(harness, tmp_path):
    journal(harness, lambda _: EDITED + pack_edit(1, [b"member"]))
    copy_directory(harness.directory, tmp_path / "copy")

    with pytest.raises(Corrupt, match="felixresp repair"):
        open_store(tmp_path / "copy")


@pytest.mark.slow(everywhere=True)
def test_a_missing_record_is_damage(stopped):
    with table(stopped, "chunks") as txn:
        txn.delete(next(iter(txn.cursor()))[0])

    with pytest.raises(Corrupt, match="felixresp repair"):
        open_store(stopped)


def test_a_table(stopped):
    with table(stopped, "shiny") as txn:
        txn.put(b"k", ROW)

    check_refusals(stopped, "table 'shiny'")


@pytest.mark.slow
def test_an_empty_table_does_not_prevent_a_repair(stopped):
    with table(stopped, "shiny"):
        pass
    assert repair(stopped) == ""
    before = contents(stopped)
    Layout(stopped).ruin("values", b"outcome-jobs-1-17")

    report = repair(stopped)

    assert "result:jobs-1-17" in report
    check(before, contents(stopped), report)


@pytest.mark.slow
def test_a_damaged_hash_that_looks_like_a_sorted_set_is_repaired(tmp_path):
    fields = [word for n in range(2000) for word in (f"f{n}", f"{n:08}")]
    with ServerProcess.start(tmp_path) as server, Wire(server.port) as wire:
        wire.call("HSET", "sessions", *fields)
        wire.call("HEXPIRE", "sessions", 9999, "FIELDS", 1, "f1")
        server.terminate()
    Layout(tmp_path).ruin("values", b"sessions")

    assert "kept: keys: 1," in repair(tmp_path)


def test_a_version_that_has_replaced_a_table(stopped):
    rewrite(stopped, *RECORDS["format version 99"])
    with (
        lmdb.open(str(stopped / "lmdb"), max_dbs=2) as env,
        env.begin(write=True) as txn,
    ):
        env.open_db(b"shiny", txn)
        txn.drop(env.open_db(b"windows", txn))

    check_refusals(stopped, "format version 99")


def test_damage_beside_it_is_not_repaired(stopped):
    rewrite(stopped, *RECORDS["state of a dead letter 99"])
    Layout(stopped).ruin("values", b"outcome-jobs-1-17")

    assert LATER in refusal(stopped)


def test_a_payload_is_not_dropped(stopped):
    rewrite(stopped, "payloads", b"first-0", lambda old: with_99(old, 0))

    assert LATER + "format version 99" in refusal(stopped)
    with ServerProcess.start(stopped) as server, Wire(server.port) as wire:
        with pytest.raises(Refused, match="later release"):
            wire.call("DUMP", "new-0")
        assert wire.call("XLEN", "new-0") == 2


def test_a_table_in_a_backup(tmp_path):
    writer = ChunkWriter("a store")
    assert list(writer.add("shiny", iter([(b"k", ROW)]))) == []
    (tmp_path / "backup").write_bytes(b"".join(writer.end()))

    with pytest.raises(LaterRelease, match="table 'shiny'"):
        BackupFile(tmp_path / "backup")


@pytest.mark.parametrize("unknown", ["table 'shiny'", "kind of change 250"])
def test_in_postgresql(database, unknown):
    harness = PostgresHarness(database, small())
    harness.open()
    harness.add(1)
    harness.stop()
    if unknown in CHANGES:
        journal(harness, CHANGES[unknown])
    else:
        execute(database, "insert into felixresp.record values (0, 'shiny', 'k', '')")

    with pytest.raises(LaterRelease, match=unknown):
        harness.crash()
    harness.close()

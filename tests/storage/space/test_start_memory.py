"""A start and a checkpoint need hardly more memory than the data, and say so if even
that is lacking."""

from __future__ import annotations

import errno
import gc
import re
import tracemalloc
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import lmdb
import pytest

from felixresp.config import MiB
from felixresp.engine.collections.deltas import PUT
from felixresp.engine.collections.hash_value import Hash
from felixresp.storage.base import StoreError
from felixresp.storage.checkpoint import checkpoint
from felixresp.storage.postgresql.checkpoint import record_reads
from tests.storage.harness import JournalHarness, StoreHarness, small
from tests.storage.local.test_journal import reopened
from tests.storage.postgresql.harness import PostgresHarness
from tests.support.server_process import DidNotStart, ServerProcess
from tests.support.wire import Wire

TEXT = bytes(20_000)


def peak_bytes(run: Callable[[], object]) -> int:
    gc.freeze()  # Or each collection would visit all that pytest holds.
    tracemalloc.start()
    try:
        run()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def hashes(harness: StoreHarness, key: bytes) -> None:
    value = Hash(harness.keyspace.ledger, harness.keyspace.ledger.number(), 0, key)
    harness.keyspace.add(value)
    harness.keyspace.edit(value, PUT, [b"data", TEXT], b"hset")


def entries(harness: StoreHarness, _: bytes) -> None:
    harness.append(size=len(TEXT))


def deleted_strings(harness: StoreHarness, key: bytes) -> None:
    harness.keyspace.drop(harness.keyspace.set_string(0, key, TEXT))


def deleted_streams(harness: StoreHarness, key: bytes) -> None:
    harness.append(1, key, size=len(TEXT))
    harness.poll(group=harness.group(key=key))
    harness.keyspace.drop(harness.stream(key))


@pytest.mark.parametrize(
    ("write", "kept"),
    [(hashes, 1), (entries, 0), (deleted_strings, 0), (deleted_streams, 0)],
)
@pytest.mark.slow
def test_a_start_needs_only_the_memory_of_what_it_keeps(
    harness: JournalHarness,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    write: Callable[[StoreHarness, bytes], None],
    kept: int,
) -> None:
    monkeypatch.setattr(checkpoint, "_QUEUED_SLICES_MAX", 2)
    count = 1600 if write is entries else 400
    for number in range(count):
        write(harness, b"%d" % number)
        if number % 5 == 4:
            harness.commit()

    with closing(reopened(harness, tmp_path / "killed")) as copy:
        assert peak_bytes(copy.open) < (kept + 0.4) * count * len(TEXT)
        copy.committed_ms = harness.committed_ms
        assert copy.describe() == harness.describe()


@pytest.mark.slow
def test_a_kill_after_a_checkpoint_of_the_replay_loses_nothing(
    harness: JournalHarness, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    harness.everything()
    for _ in range(3):
        harness.append(1, size=9 * MiB)
        harness.append(3)
        harness.poll(2)
        harness.commit()
    copy = reopened(harness, tmp_path / "killed")
    with monkeypatch.context() as patch:
        patch.setattr(copy.store._disk, "rename", Mock(side_effect=OSError))
        with pytest.raises(StoreError):
            copy.open()

    with closing(copy):
        assert copy.open().changes_replayed == 0
        assert not copy.found.clean
        assert copy.describe() == harness.describe()


@pytest.mark.slow
def test_a_load_from_postgresql_fetches_few_large_values_at_once(
    database: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(PostgresHarness(database, small(checkpoint_bytes=2**30))) as harness:
        harness.open()
        for number in range(30):
            harness.keyspace.set_string(0, b"%d" % number, bytes([number]) * MiB)
        harness.add(1)
        before, fetched = harness.describe(), []
        assert harness.store.checkpoint(wait=True)
        fetch = type(harness.store.image)._fetch

        def count(*arguments: object) -> object:
            rows = fetch(*arguments)  # type: ignore[arg-type]
            fetched.append(len(rows))
            return rows

        monkeypatch.setattr(type(harness.store.image), "_fetch", count)
        harness.crash()

        assert max(fetched) * MiB <= record_reads._BYTES + MiB
        assert harness.describe() == before


@pytest.mark.parametrize(
    ("target", "error"),
    [
        ("felixresp.storage.checkpoint.image.load", MemoryError()),
        ("felixresp.storage.local.journal_reader.mmap", OSError(errno.ENOMEM, "")),
        ("felixresp.storage.checkpoint.image.write", lmdb.MemoryError("mdb_put")),
        ("lmdb.open", lmdb.MemoryError("mmap")),
        ("threading.Thread.start", RuntimeError("can't start new thread")),
    ],
)
def test_a_start_without_memory_says_so(
    harness: JournalHarness,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    target: str,
    error: Exception,
) -> None:
    harness.everything()
    copy = reopened(harness, tmp_path / "killed")
    monkeypatch.setattr(target, Mock(side_effect=error))

    with pytest.raises(StoreError, match="out of memory; raise the") as refusal:
        copy.open()

    assert not re.search("space|backup", str(refusal.value).rpartition(": ")[2])


@pytest.mark.slow
def test_a_server_saves_stops_and_starts_within_the_limit_that_it_ran_in(
    tmp_path: Path,
) -> None:
    def start(limit_bytes: int = 0) -> ServerProcess:
        wrapper = ["prlimit", f"--data={limit_bytes}"] if limit_bytes else []
        flags = ["--checkpoint-bytes", "1gb", "--journal-segment-bytes", "4mb"]
        return ServerProcess.start(tmp_path, *flags, wrapper=wrapper, fork=False)

    def fill(server: ServerProcess, word: bytes) -> None:
        with Wire(server.port) as client:
            for batch in range(40):
                keys = [f"{batch}:{number}" for number in range(100)]
                client.call_many([["HSET", key, "data", word * 20_000] for key in keys])

    with start() as server:
        fill(server, b"a")
        ran_bytes = server.memory_bytes("VmData")

    with pytest.raises(DidNotStart, match="out of memory; raise the memory limit"):
        start(ran_bytes - 50 * MiB)
    with start(ran_bytes + 50 * MiB) as server:
        fill(server, b"b")
        assert server.terminate() == 0
    with start(ran_bytes + 50 * MiB) as server, Wire(server.port) as client:
        assert "replayed 0 changes" in server.lines[-1]
        assert client.call("DBSIZE") == 4000
        assert client.call("HGET", "0:0", "data") == b"b" * 20_000

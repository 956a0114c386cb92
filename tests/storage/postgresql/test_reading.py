"""Entries that left memory are read while PostgreSQL restarts, or moves."""

from __future__ import annotations

import threading

import pytest

from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.stream import Stream
from felixresp.storage.base import NoAnswer, StoreError
from felixresp.storage.postgresql.checkpoint import record_table
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness, backend_pid
from tests.storage.postgresql.proxy import Proxy
from tests.support.postgresql import DISCONNECT_OTHERS, Postgres, execute
from tests.support.waiting import until


def leave_memory(harness: PostgresHarness) -> tuple[Stream, list[Node]]:
    """Some nodes of a stream."""
    harness.open()
    harness.append(10)
    harness.checkpoint()
    stream = harness.stream()
    cold = [node for node in stream.nodes if not node.resident]
    assert cold
    return stream, cold


def test_a_read_is_tried_until_postgresql_answers(
    postgres: Postgres, database: str
) -> None:
    refusals = 0

    def breaks(data: bytes, from_server: bool) -> bool:
        nonlocal refusals
        reads = not from_server and b"payloads" in data
        refusals -= reads
        return reads and refusals >= 0

    with Proxy(postgres.port, breaks) as proxy:
        harness = PostgresHarness(proxy.url(database), small())
        stream, cold = leave_memory(harness)
        refusals = 5

        harness.store.read(stream, cold)

        assert all(node.resident for node in cold)
        assert proxy.broken == 5
        harness.close()


def test_a_read_on_a_silent_connection_is_retried_on_a_new_one(
    postgres: Postgres, database: str
) -> None:
    with Proxy(postgres.port) as proxy:
        harness = PostgresHarness(proxy.url(database), small())
        stream, cold = leave_memory(harness)
        proxy.silence_all()

        harness.store.read(stream, cold)

        assert all(node.resident for node in cold)
        harness.close()


def test_reads_reconnect_when_the_heartbeat_had_to(database: str) -> None:
    """Their connection may lead to a demoted PostgreSQL, which still answers."""
    harness = PostgresHarness(database, small())
    stream, cold = leave_memory(harness)
    before, generation = (
        backend_pid(harness.store.image.reads),
        harness.store._links.generation,
    )
    execute(database, f"{DISCONNECT_OTHERS} and pid <> {before}")
    until(lambda: harness.store._links.generation > generation)

    harness.store.read(stream, cold)

    assert backend_pid(harness.store.image.reads) != before
    harness.close()


def test_reading_all_records_fails_if_a_server_took_over(database: str) -> None:
    harness = PostgresHarness(database, small())
    harness.open()

    with pytest.raises(StoreError, match="took over"), harness.store.image.reader():
        execute(database, "update felixresp.partition set node = 'another'")
    harness.close()


def test_a_read_is_given_up_in_the_end(
    postgres: Postgres, database: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    away = threading.Event()
    with Proxy(postgres.port, lambda *_: away.is_set()) as proxy:
        harness = PostgresHarness(proxy.url(database), small())
        stream, cold = leave_memory(harness)
        monkeypatch.setattr(record_table, "_READ_S", 0.2)
        away.set()

        with pytest.raises(NoAnswer):
            harness.store.read(stream, cold)
        away.clear()
        harness.store.read(stream, cold)

        assert all(node.resident for node in cold)
        harness.close()


def test_nodes_that_a_restore_took_away_are_not_written_off_as_damaged(
    database: str,
) -> None:
    harness = PostgresHarness(database, small())
    stream, cold = leave_memory(harness)
    execute(database, "delete from felixresp.record")

    with pytest.raises(NoAnswer, match="lost a checkpoint"):
        harness.store.read(stream, cold)
    harness.close()

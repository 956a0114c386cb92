"""What was set at run time, where PostgreSQL answers late or not at all."""

from __future__ import annotations

import random
import threading

import pytest

from felixresp.storage.base import SharedSettings, StoreError
from felixresp.storage.postgresql import setting_table
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness, backend_pid
from tests.storage.postgresql.proxy import Proxy
from tests.support.postgresql import Postgres, query
from tests.support.waiting import WAIT_S, until


def test_a_statement_that_arrives_after_it_was_undone_changes_nothing(
    postgres: Postgres, database: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Where backends cannot be terminated, so that it does run."""
    monkeypatch.setattr(setting_table, "_KEEP_S", 0)
    held, let_in = threading.Event(), threading.Event()

    def detour(data: bytes, from_server: bool) -> bool:
        if b"late" in data and not from_server and not held.is_set():
            held.set()
            assert let_in.wait(WAIT_S)
        return False

    with Proxy(postgres.port, detour) as proxy:
        harness = PostgresHarness(proxy.url(database), small())
        harness.store._links._may_terminate = False
        harness.open()
        assert harness.store.load_settings() == {}
        pid = backend_pid(harness.store._setting_table._link)

        with pytest.raises(StoreError, match="does not answer"):
            harness.store.save_settings({b"late": SharedSettings(b"1", b"2")})
        backend = f"select from pg_stat_activity where pid = {pid}"
        other = {b"other": SharedSettings(b"", b"\0 3")}
        until(lambda: keeps(harness, other))
        assert query(database, backend)
        let_in.set()
        until(lambda: not query(database, backend))  # It ends when it has run.

        assert harness.store.load_settings() == other
        harness.close()


def test_a_silent_connection_is_replaced(postgres: Postgres, database: str) -> None:
    with Proxy(postgres.port) as proxy:
        harness = PostgresHarness(proxy.url(database), small())
        harness.open()
        assert harness.store.load_settings() == {}
        proxy.silence_all()

        harness.store.save_settings({b"timeout": SharedSettings(b"0", b"5")})

        assert harness.store.load_settings() == {b"timeout": SharedSettings(b"0", b"5")}
        harness.close()


def test_a_name_that_is_too_long_blocks_no_later_change(database: str) -> None:
    harness = PostgresHarness(database, small())
    harness.open()
    name = random.Random(1).randbytes(6000)

    with pytest.raises(StoreError, match="refuses it: index row"):
        harness.store.save_settings({name: SharedSettings(b"", b"user")})
    harness.store.save_settings({b"timeout": SharedSettings(b"0", b"5")})

    assert harness.store.load_settings() == {b"timeout": SharedSettings(b"0", b"5")}
    harness.close()


def test_a_password_is_not_to_be_read_in_the_statement_or_the_table(
    postgres: Postgres, database: str
) -> None:
    seen: list[bytes] = []

    def watch(data: bytes, _: bool) -> bool:
        seen.append(data)
        return False

    with Proxy(postgres.port, watch) as proxy:
        harness = PostgresHarness(proxy.url(database), small())
        harness.open()
        kept = {b"requirepass": SharedSettings(b"old-word", b"new-word")}
        harness.store.save_settings(dict(kept))

        assert harness.store.load_settings() == kept
        harness.close()
    assert any(b"requirepass" in data for data in seen)
    assert not any(b"-word" in data for data in seen)


def keeps(
    harness: PostgresHarness, changed: dict[bytes, SharedSettings | None]
) -> bool:
    try:
        harness.store.save_settings(changed)
    except StoreError:  # The other one is not undone yet.
        return False
    return True

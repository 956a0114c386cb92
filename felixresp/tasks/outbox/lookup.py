"""Ask the outbox for a job, without disturbing the application's own connections."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import lru_cache
from typing import Any

from felixresp.tasks.connection import thread_pool
from felixresp.tasks.outbox.database import Database
from felixresp.tasks.outbox.drivers import libraries, unwrapped
from felixresp.worker.failures import warn

_ANSWER_S = 2.0
_THREADS = 2


def may_have_row(connect: Callable[[], Any], job_id: str) -> bool:
    """Tell whether the job is a row of the outbox, or the database does not say.

    Another thread asks, so that Django uses another connection: a failed query would
    roll back the caller's transaction. The wait is short, since the caller may hold the
    last connection of a pool.
    """
    answer = thread_pool("outbox", _THREADS).submit(_has_row, connect, job_id)
    try:
        return answer.result(_ANSWER_S)
    except Exception as error:  # Each driver has its own errors.
        answer.cancel()
        _warn_once(type(error).__name__)
        return True


@lru_cache(maxsize=10)
def _warn_once(error_name: str) -> None:
    warn("cannot read the outbox, so a job that is gone stays PENDING: %s", error_name)


def _has_row(connect: Callable[[], Any], job_id: str) -> bool:
    connection = connect()
    raw = unwrapped(connection)
    is_shared = is_in_memory(raw) or (
        "sqlite3" in libraries(raw) and raw.in_transaction
    )
    with (
        borrowing(connect, connection, raw) if is_shared else closing(connection),
        closing(Database(lambda: raw, is_borrowed=True)) as database,
    ):
        return database.has_row(job_id)


def is_in_memory(raw: Any) -> bool:
    """Tell whether the database ends with its last connection."""
    query = "SELECT 1 FROM pragma_database_list WHERE name = 'main' AND file = ''"
    return "sqlite3" in libraries(raw) and bool(raw.execute(query).fetchall())


@contextmanager
def borrowing(connect: Callable[[], Any], connection: Any, raw: Any) -> Iterator[None]:
    """Leave the database, and a transaction that the caller has begun, open."""
    was_in_transaction = raw.in_transaction
    try:
        yield
    finally:
        if not was_in_transaction:
            raw.commit()

        if hasattr(connection, "_close_special"):  # SQLAlchemy's close() rolls back.
            connection._close_special(transaction_reset=True)
        elif connection is not raw:  # Before SQLAlchemy 2.0.
            connection.close()
        elif (other := connect()) is not connection:
            # connect() opens a new connection each time, so neither of these two is the
            # caller's own.
            raw.commit()
            other.close()
            connection.close()

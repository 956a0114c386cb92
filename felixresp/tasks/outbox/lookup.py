"""Read the outbox in the application's process, which may share its connection."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import lru_cache
from typing import Any

from felixresp.tasks.outbox.database import Database
from felixresp.tasks.outbox.drivers import libraries
from felixresp.worker.failures import warn


def may_have_row(connect: Callable[[], Any], job_id: str) -> bool:
    """Tell whether the job is a row of the outbox, or the database does not say."""
    try:
        with opened(connect, connect()) as database:
            return database.has_row(job_id)
    except Exception as error:  # Each driver has its own errors.
        _warn_once(type(error).__name__)
        return True


@lru_cache(maxsize=10)
def _warn_once(error_name: str) -> None:
    warn("cannot read the outbox, so a job that is gone stays PENDING: %s", error_name)


@contextmanager
def opened(connect: Callable[[], Any], connection: Any) -> Iterator[Database]:
    """Use what ``connect`` has returned, and close it unless the caller shares it."""
    # SQLAlchemy's pool wraps the driver's connection.
    raw = getattr(connection, "dbapi_connection", connection)
    if "django" in libraries(connection):
        was_open = connection.connection is not None
        try:
            yield Database(lambda: connection, is_borrowed=True)
        finally:
            if not was_open:
                connection.close()
    elif _is_in_memory(raw):
        with _borrowing(connect, connection, raw):
            yield Database(lambda: raw, is_borrowed=True)
    else:
        with closing(Database(lambda: connection)) as database:
            yield database


def _is_in_memory(raw: Any) -> bool:
    """Tell whether the database ends with its last connection."""
    query = "SELECT 1 FROM pragma_database_list WHERE name = 'main' AND file = ''"
    return "sqlite3" in libraries(raw) and bool(raw.execute(query).fetchall())


@contextmanager
def _borrowing(connect: Callable[[], Any], connection: Any, raw: Any) -> Iterator[None]:
    """Leave the database, and a transaction that the test has begun, open."""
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
            # test's own.
            raw.commit()
            other.close()
            connection.close()

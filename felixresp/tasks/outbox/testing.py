"""The relay of the test worker, which may have to share the test's connection."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any

from felixresp.tasks.django import plain
from felixresp.tasks.outbox.database import Database
from felixresp.tasks.outbox.drivers import libraries
from felixresp.tasks.outbox.relay import move_once

if TYPE_CHECKING:
    from felixresp.tasks.app import App


def relay_in_test(app: App) -> int:
    """Move a batch of rows, and return their number. Raises any error."""
    if not app.outbox:
        return 0
    connection = app.outbox()
    if "django" in libraries(connection):
        return plain.outside_the_loop(partial(move_once, app))
    # SQLAlchemy's pool wraps the driver's connection.
    raw = getattr(connection, "dbapi_connection", connection)
    if not _is_in_memory(raw):
        return move_once(app, Database(lambda: connection))
    with _borrowing(app.outbox, connection, raw):
        return move_once(app, Database(lambda: raw, is_borrowed=True))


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

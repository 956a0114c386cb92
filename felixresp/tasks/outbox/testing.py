"""The relay of the test worker, which may have to share the test's connection."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from felixresp.tasks.django import plain
from felixresp.tasks.outbox.database import Database
from felixresp.tasks.outbox.drivers import libraries, unwrapped
from felixresp.tasks.outbox.lookup import borrowing, is_in_memory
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
    raw = unwrapped(connection)
    if not is_in_memory(raw):
        return move_once(app, Database(lambda: connection))
    with borrowing(app.outbox, connection, raw):
        return move_once(app, Database(lambda: raw, is_borrowed=True))

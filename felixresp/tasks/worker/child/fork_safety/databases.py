"""The import's database connections: SQLAlchemy's pools, and SQLite files."""

from __future__ import annotations

import fcntl
import os
import re
import stat
from contextlib import closing, suppress
from typing import Any

from felixresp.tasks.worker.child.fork_safety.descriptors import (
    link_to,
    open_descriptors,
)
from felixresp.tasks.worker.child.fork_safety.objects import instances_of
from felixresp.tasks.worker.options import log

_EMBEDDED_DRIVER = re.compile("sqlite|sqlcipher|duckdb")
_SQLITE_HEADER = b"SQLite format 3\0"


def close_idle_connections() -> None:
    """Close the connections in SQLAlchemy's pools. A pool reopens one when needed."""
    for pool in instances_of("sqlalchemy.pool.QueuePool"):
        if getattr(pool, "_is_asyncio", False):  # Its connections need their loop.
            continue
        for entry in list(pool._pool.queue):
            if not _may_hold_data(entry.dbapi_connection):
                entry.close()


def warn_of_sqlite() -> None:
    """A fork lacks its parent's file locks, but SQLite takes them for granted."""
    for path in sorted(_files_of_connections() | _files_with_sqlite_header()):
        log.warning(
            "the import has left the SQLite database %r open, so the forks of"
            " --preload can lose writes: connect in an on_start hook",
            path,
        )


def _may_hold_data(connection: Any) -> bool:
    """Tell whether an in-memory database or a temporary table could end with it."""
    # A tracing library's proxy has the driver's class only in ``__class__``.
    modules = " ".join(base.__module__ for base in connection.__class__.__mro__)
    if not _EMBEDDED_DRIVER.search(modules):
        return False

    paths = _database_paths(connection)
    return not (paths and all(paths))


def _database_paths(connection: Any) -> list[str]:
    """Return the file of each of a connection's databases: empty for one in memory.

    Return no paths for a connection that is closed, or belongs to another thread.
    """
    with suppress(Exception), closing(connection.cursor()) as cursor:
        cursor.row_factory = None  # The application's may return no tuples.
        cursor.execute("PRAGMA database_list")
        return [os.fsdecode(path) for _, _, path in cursor.fetchall()]
    return []


def _files_of_connections() -> set[str]:
    """Find the files of Python's sqlite3, even those that are still empty."""
    connections = instances_of("sqlite3.Connection")
    return {path for one in connections for path in _database_paths(one) if path}


def _files_with_sqlite_header() -> set[str]:
    """Find the files that other threads and drivers have opened for writing."""
    paths = set()
    for descriptor in open_descriptors(stat.S_ISREG):
        with suppress(OSError):
            access = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE
            header = os.pread(descriptor, len(_SQLITE_HEADER), 0)
            if access == os.O_RDWR and header == _SQLITE_HEADER:
                paths.add(os.readlink(link_to(descriptor)))
    return paths

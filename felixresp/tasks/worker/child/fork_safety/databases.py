"""The import's database connections: SQLAlchemy's pools, and SQLite files."""

from __future__ import annotations

import fcntl
import os
import stat
from contextlib import closing, suppress
from typing import Any

from felixresp.tasks.worker.child.fork_safety.descriptors import (
    link_to,
    open_descriptors,
)
from felixresp.tasks.worker.child.fork_safety.objects import instances_of
from felixresp.tasks.worker.options import log

_SQLITE_HEADER = b"SQLite format 3\0"
# What an application can set on an SQLite connection that changes a query's result.
_SQLITE_STATE = (
    "database_list",
    "function_list",
    "collation_list",
    "foreign_keys",
    "recursive_triggers",
    "query_only",
)


def close_idle_connections() -> None:
    """Close the connections in SQLAlchemy's pools. A pool reopens one when needed."""
    for pool in instances_of("sqlalchemy.pool.QueuePool"):
        # Only its event loop can close a connection of an asyncio pool.
        if getattr(pool, "_is_asyncio", False):
            continue
        for entry in list(pool._pool.queue):
            # SQLAlchemy 1.3 lacks this attribute, so its connections stay open.
            connection = getattr(entry, "dbapi_connection", None)
            if connection is not None and _is_replaceable(connection, pool):
                entry.close()


def warn_of_sqlite() -> None:
    """Warn of open SQLite files: a fork lacks its parent's file locks, but SQLite
    assumes that it still holds them."""
    for path in sorted(_files_of_connections() | _files_with_sqlite_header()):
        log.warning(
            "the import has left the SQLite database %r open, so the forks of"
            " --preload can lose writes: connect in an on_start hook",
            path,
        )


def _is_replaceable(connection: Any, pool: Any) -> bool:
    """Tell whether the pool's next connection would serve as well as this one."""
    # A tracing library's proxy has the driver's class only in ``__class__``.
    modules = " ".join(base.__module__ for base in connection.__class__.__mro__)
    if "duckdb" in modules:  # Only one process can open a DuckDB file for writing.
        return False
    if "sqlite" not in modules and "sqlcipher" not in modules:
        return True

    # An in-memory database or a temporary table would end with the connection.
    paths = _database_paths(connection)
    return bool(paths and all(paths)) and _equals_new_connection(connection, pool)


def _equals_new_connection(connection: Any, pool: Any) -> bool:
    with suppress(Exception):
        spare_pool = pool.recreate()
        with closing(spare_pool.connect()) as proxy:
            new = proxy.dbapi_connection
        if new is connection:  # The pool's creator reuses this connection.
            return False

        with closing(new):
            return all(
                set(_pragma(new, name)) == set(_pragma(connection, name))
                for name in _SQLITE_STATE
            )
    return False


def _database_paths(connection: Any) -> list[str]:
    """Return the file of each of a connection's databases: empty for one in memory."""
    return [os.fsdecode(path) for _, _, path in _pragma(connection, "database_list")]


def _pragma(connection: Any, name: str) -> list[Any]:
    """Return no rows for a connection that is closed, or belongs to another thread."""
    with suppress(Exception), closing(connection.cursor()) as cursor:
        cursor.row_factory = None  # The application's factory may return no tuples.
        return list(cursor.execute(f"PRAGMA {name}"))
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

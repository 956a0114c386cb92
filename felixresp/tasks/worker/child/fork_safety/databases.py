"""The import's database connections: SQLAlchemy's pools, and SQLite files."""

from __future__ import annotations

import fcntl
import os
import stat
import sys
from contextlib import closing, suppress
from typing import Any

from felixresp.tasks.worker.child.fork_safety.descriptors import (
    link_to,
    open_descriptors,
)
from felixresp.tasks.worker.child.fork_safety.objects import instances_of

_SQLITE_HEADER = b"SQLite format 3\0"
# A mere lookup, as in SQLAlchemy's create_all(), adds an empty database "temp".
_DATABASES = "SELECT * FROM pragma_database_list WHERE name != 'temp'"
_TEMPORARY_TABLES = "SELECT name FROM sqlite_temp_master"
# What an application can set on an SQLite connection that changes a query's result.
_SQLITE_STATE = (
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


def refuse_sqlite() -> None:
    """Exit with a message if an SQLite file is open for writing.

    A fork lacks its parent's file locks, but SQLite assumes that it still holds them.
    """
    if paths := sorted(_writable_databases()):
        sys.exit(
            f"felixresp: the import has left the SQLite database {', '.join(paths)}"
            " open, so the forks of --preload would lose writes: close it and connect"
            " in an on_start hook, open it with mode=ro, or start the worker without"
            " --preload"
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
    paths = [path for _, _, path in _query(connection, _DATABASES)]
    if not (paths and all(paths)) or _query(connection, _TEMPORARY_TABLES):
        return False
    return _equals_new_connection(connection, pool)


def _equals_new_connection(connection: Any, pool: Any) -> bool:
    with suppress(Exception):
        spare_pool = pool.recreate()
        with closing(spare_pool.connect()) as proxy:
            new = proxy.dbapi_connection
        if new is connection:  # The pool's creator reuses this connection.
            return False

        with closing(new):
            queries = [_DATABASES, *(f"PRAGMA {name}" for name in _SQLITE_STATE)]
            return all(
                set(_query(new, sql)) == set(_query(connection, sql)) for sql in queries
            )
    return False


def _query(connection: Any, sql: str) -> list[Any]:
    """Return no rows for a connection that is closed, or belongs to another thread."""
    with suppress(Exception), closing(connection.cursor()) as cursor:
        cursor.row_factory = None  # The application's factory may return no tuples.
        return list(cursor.execute(sql))
    return []


def _writable_databases() -> set[str]:
    """Return the SQLite files that are open for writing, except temporary databases.

    A connection knows best: its file may be empty, and older versions of SQLite open
    even an immutable one for writing. The files of other threads and drivers are known
    by their header.
    """
    can_write: dict[str, bool] = {}
    for connection in instances_of("sqlite3.Connection"):
        read_only = _read_only_databases(connection)
        for number, _, file in _query(connection, "PRAGMA database_list"):
            path = os.fsdecode(file)
            can_write[path] = can_write.get(path) or number not in read_only

    paths = set()
    for descriptor in open_descriptors(stat.S_ISREG):
        with suppress(OSError):  # The file of a temporary database has no path.
            path = os.path.realpath(link_to(descriptor), strict=True)
            access = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE
            header = os.pread(descriptor, len(_SQLITE_HEADER), 0)
            if access == os.O_RDWR and can_write.get(path, header == _SQLITE_HEADER):
                paths.add(path)
    return paths


def _read_only_databases(connection: Any) -> set[int]:
    """Return the numbers of the databases that a transaction would not lock to write.

    Python does not offer sqlite3_db_readonly(), and a real write would change the file.
    """
    program = _query(connection, "EXPLAIN BEGIN IMMEDIATE")
    return {
        number
        for _, opcode, number, writes, *_ in program
        if opcode == "Transaction" and not writes
    }

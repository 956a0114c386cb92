"""Writes the stores that `test_data.py` opens, and their expected lines."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch
from uuid import uuid4

from tests.released.record.contents import (
    DECADE_MS,
    YEAR_MS,
    change_users,
    fill,
    fill_rates,
)
from tests.released.record.directories import (
    SMALL_JOURNAL,
    new_directory,
    pack,
    write_compressed,
)
from tests.released.state import deliveries, state
from tests.released.test_data import USERS, expected_file, load, start
from tests.support.fork_server import FELIXRESP
from tests.support.postgresql import ALONE, execute, path_of, store_flags
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

_DUMPED = "binary", "jobs", "hash-large", "list-large", "set-small", "zset-small"
_DIED = 9
_DYING_RESTORE = f"""
import os
from felixresp.cli import main
from felixresp.storage.local.restore_marker import MarkerFile
from felixresp.storage.postgresql.restore_marker import MarkerRow

MarkerFile.remove = MarkerRow.remove = lambda _: os._exit({_DIED})
main()
"""


def needs_postgresql(name: str) -> bool:
    """One of the backups is of a server on PostgreSQL too."""
    return name.startswith("postgresql") or name == "running-rates.backup"


def write_store(store: Path, admin_url: str) -> None:
    directory, url = new_directory(), _new_database(store, admin_url)
    WRITERS[store.name](store, directory, url)
    if store.name.endswith(".tar.gz"):
        pack(directory, store)
    elif store.name.endswith(".sql.gz"):
        _dump_tables(url, store)
    if "interrupted" not in store.name:
        _write_expected(store, admin_url)


def _stop(store: Path, directory: Path, url: str) -> None:
    with _filled(store, directory, url) as server:
        assert server.terminate() == 0, server.lines


def _kill(store: Path, directory: Path, url: str) -> None:
    with _filled(store, directory, url) as server:
        server.kill()


def _back_up(store: Path, directory: Path, url: str) -> None:
    with _filled(store, directory, url) as server:
        subprocess.run([*FELIXRESP, "backup", server.url, store], check=True)


def _interrupt_restore(store: Path, directory: Path, url: str) -> None:
    backup = store.with_name("running-rates.backup")
    if not backup.exists():  # With --only.
        _back_up(backup, new_directory(), "")
    target = (url, "--store-allow", *ALONE) if url else (directory,)
    restore = sys.executable, "-c", _DYING_RESTORE, "restore", backup, *target
    assert subprocess.run(restore, check=False).returncode == _DIED
    (directory / "users.acl").touch()


WRITERS = {
    "clean.tar.gz": _stop,
    "killed.tar.gz": _kill,
    "shards.tar.gz": _stop,
    "rates.tar.gz": _kill,
    "running.backup": _back_up,
    "running-rates.backup": _back_up,
    "interrupted.tar.gz": _interrupt_restore,
    "postgresql-clean.sql.gz": _stop,
    "postgresql-killed.sql.gz": _kill,
    "postgresql-shards.sql.gz": _stop,
    "postgresql-rates.sql.gz": _kill,
    "postgresql-interrupted.sql.gz": _interrupt_restore,
}


@contextmanager
def _filled(store: Path, directory: Path, url: str) -> Iterator[ServerProcess]:
    (directory / "users.acl").touch()
    flags = store_flags(url) if url else (*USERS, *SMALL_JOURNAL)
    has_rates = "rates" in store.name
    with (
        # A window lasts a day at most, but one from the future starts at each opening.
        _clock_ahead(DECADE_MS if has_rates else 0),
        start(store, directory, flags) as server,
        Wire(server.port) as wire,
    ):
        if has_rates:
            fill_rates(wire)
        else:
            fill(wire, server.url)
            _dump_keys(wire, store.parent)
            if not url:
                wire.call("ACL", "SAVE")
            change_users(wire)
        yield server


def _dump_keys(wire: Wire, folder: Path) -> None:
    """Writes the payloads once: the expected lines of all stores depend on them."""
    for key in _DUMPED:
        if not (path := folder / f"{key}.dump").exists():
            path.write_bytes(wire.call("DUMP", key))


def _dump_tables(url: str, store: Path) -> None:
    dump = path_of("pg_dump"), "--schema=felixresp*", "--no-owner", url
    # Older versions of PostgreSQL and psql refuse these lines.
    too_new = rb"(?m)^(\\restrict|\\unrestrict|SET transaction_timeout) .*\n"
    write_compressed(store, re.sub(too_new, b"", subprocess.check_output(dump)))


def _write_expected(store: Path, admin_url: str) -> None:
    """Keeps the lines that change neither with the date nor with the uptime."""
    first = _read(store, admin_url, after_s=0)
    with _clock_ahead(YEAR_MS):
        second = set(_read(store, admin_url, after_s=1))
    kept = "".join(f"{line}\n" for line in first if line in second)
    write_compressed(expected_file(store), kept.encode())


def _read(store: Path, admin_url: str, after_s: float) -> list[str]:
    directory = new_directory()
    flags = load(store, directory, _new_database(store, admin_url))
    with start(store, directory, flags) as server, Wire(server.port) as wire:
        wire.call("DBSIZE")  # It waits for the takeover from a killed server.
        time.sleep(after_s)
        return [*state(wire, store.parent), *deliveries(wire)]


def _new_database(store: Path, admin_url: str) -> str:
    """Its URL, or an empty string if the store needs none."""
    if not needs_postgresql(store.name):
        return ""
    name = f"store_{uuid4().hex}"
    execute(admin_url, f"create database {name}")
    return f"{admin_url.rpartition('/')[0]}/{name}"


def _clock_ahead(ms: int):
    """Sets the clock of the servers that start in the block: see sitecustomize.py."""
    return patch.dict(os.environ, CLOCK_AHEAD_MS=str(ms))

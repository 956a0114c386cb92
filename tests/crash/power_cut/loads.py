"""The loads that are recorded. To add one, write a function with ``@load``.

``session.begin`` names a phase; cuts are sampled for each phase and synced file. Change
data only through ``session.write``, so that the model knows what was acknowledged.
"""

from __future__ import annotations

import os
import pickle
import re
import struct
import sys
from collections.abc import Callable
from pathlib import Path

from tests.crash.power_cut.contents import DURABLE_CLAIMS, USERS
from tests.crash.power_cut.session import PROMISES, Refusal, Session
from tests.crash.power_cut.writes import (
    Queue,
    add_large_strings,
    add_value,
    write_values,
)
from tests.support.server_process import ServerProcess
from tests.support.waiting import until

Load = Callable[[Session], None]
LOADS: dict[str, Load] = {}
_DATABASE = "lmdb/data.mdb"


def load(function: Load) -> Load:
    LOADS[function.__name__] = function
    return function


@load
def appends(session: Session) -> None:
    """Write through several segments and checkpoints, also frames above a segment."""
    session.begin("first start")
    for phase in ("appends", "appends after a kill"):
        with session.server("--checkpoint-bytes=600kb"):
            session.begin(phase)
            write_values(session, 3, 3_000_000)
            write_values(session, 200, 40_000)
        session.begin("start after a kill")


@load
def queues(session: Session) -> None:
    """Schedule, claim, acknowledge, retry, dead-letter and redrive jobs."""
    with session.server("--checkpoint-bytes=64kb"):
        both = Queue(session, "queue:plain"), Queue(session, DURABLE_CLAIMS)
        for number, queue in enumerate(both):
            session.begin(f"jobs of queue {number}")
            queue.work(120)
    session.begin("start after a kill")
    with session.server() as server:
        for queue in both:
            queue.work(30)
        session.begin("shutdown")
        server.terminate()
    session.begin("start after a shutdown")
    with session.server():
        both[0].work(10)


@load
def users(session: Session) -> None:
    """Create and delete users, down to none, which removes their file."""
    names = b"ann", b"bob", b"eve"
    with session.server():
        session.begin("new users")
        for count, name in enumerate(names, 1):
            session.write(USERS, names[:count], "ACL", "SETUSER", name, "on", ">secret")
        session.begin("deleted users")
        for count, name in enumerate(names, 1):
            session.write(USERS, names[count:], "ACL", "DELUSER", name)
        add_value(session, "string:after", b"a sync after the last reply")


@load
def checkpoint(session: Session) -> None:
    """Kill the server between two commits of a large checkpoint, and roll back."""
    with session.server():
        for _ in range(3):  # These leave free pages.
            write_values(session, 60, 30_000)
            session.client.call("SAVE")
        write_values(session, 60, 30_000)
        large = add_large_strings(session, 56)
        session.begin("large checkpoint")
        first = _commits(session)
        session.client.call("BGSAVE")
        for key in large:  # So the next start has little to write.
            session.write(key, (), "DEL", key)
        _write_until(session, lambda: _commits(session) >= first + 2)
    session.begin("rollback")
    with session.server():
        write_values(session, 5, 1000)


@load
def full_disk(session: Session) -> None:
    """Start while the database cannot grow, and delete until a checkpoint fits."""
    with session.server():
        add_large_strings(session, 5)
        session.client.call("SAVE")
        keys = [f"string:late:{number}" for number in range(60)]
        for key in keys:
            add_value(session, key, session.dice.randbytes(40_000))
    limit = (session.data / _DATABASE).stat().st_size + 200_000
    for some in (keys[:10], keys[10:]):
        session.begin("start without a checkpoint")
        with session.server(wrapper=("prlimit", f"--fsize={limit}")):
            assert not _is_writable(session)
            session.begin("deletions")
            for key in some:
                session.write(key, (), "DEL", key)
            if key == keys[-1]:
                until(lambda: _is_writable(session))


def _is_writable(session: Session) -> bool:
    return b"aof_last_write_status:ok" in session.client.call("INFO", "persistence")


@load
def rewrite(session: Session) -> None:
    """Replace the database by its copy, under writes."""
    with session.server():
        _fill(session, 30_000)
        add_large_strings(session, 5)  # A small file is not rewritten.
        session.begin("rewrite")
        file = session.data / _DATABASE
        old = file.stat().st_ino
        session.client.call("BGREWRITEAOF")
        _write_until(session, lambda: file.stat().st_ino != old)
        session.begin("after the rewrite")
        for _ in range(2):
            write_values(session, 40, 30_000)
            session.client.call("SAVE")


@load
def grow(session: Session) -> None:
    """Split a directory into two shards, and those into four."""
    with session.server():
        _fill(session)
    for count in (2, 4):
        session.begin(f"grow to {count}")
        session.tool("shards", "grow", session.data, count, "--force")
        with session.server():
            session.begin(f"with {count} shards")
            write_values(session, 40, 5000)


@load
def restore(session: Session, *, shards: bool = False) -> None:
    """Restore a backup, which may leave all, nothing or a refusal, but never a part."""
    backup = session.folder / "backup"
    with session.server(data=session.folder / "source", shards=shards) as server:
        _fill(session)
        add_large_strings(session, 0 if shards else 18)  # They take several commits.
        session.tool("backup", server.url, backup)
    session.begin("restore", {}, refusal=Refusal.ALLOWED)
    session.tool("restore", backup, session.data)
    session.begin("restored")


@load
def restore_shards(session: Session) -> None:
    restore(session, shards=True)


@load
def repair(session: Session, *, shards: bool = False) -> None:
    """Repair a damaged record. Whenever that is cut, only its key is lost."""
    key, value = "string:damaged", session.dice.randbytes(32)
    with session.server(shards=shards):
        queue = _fill(session)
        add_value(session, key, value)
        session.client.call("SAVE")
        queue.work(30)  # These are only in the journal.
    # In old frames too, or a repair would recover it from some cuts.
    for path in filter(Path.is_file, session.data.rglob("*")):
        _overwrite(path, value)
    del session.model[key]
    session.begin("repair", refusal=Refusal.NEEDS_REPAIR)
    session.tool("repair", session.data, "--yes")
    session.begin("repaired")
    with session.server():
        queue.work(10)


@load
def repair_shards(session: Session) -> None:
    repair(session, shards=True)


def _fill(session: Session, most_bytes: int = 5000) -> Queue:
    """Write some of everything."""
    write_values(session, 120, most_bytes)
    queue = Queue(session, "queue:plain")
    queue.work(60)
    return queue


def _write_until(session: Session, is_done: Callable[[], bool]) -> None:
    def step() -> bool:
        write_values(session, 1, 100)
        return is_done()

    until(step)


def _commits(session: Session) -> int:
    """Read the number of LMDB's last commit from its two meta pages."""
    with (session.data / _DATABASE).open("rb") as file:
        pages = [file.read(os.sysconf("SC_PAGE_SIZE")) for _ in range(2)]
    return max(struct.unpack_from("144xQ", page)[0] for page in pages)


def _overwrite(path: Path, value: bytes) -> None:
    """Replace the value in a file by zeros, durably."""
    with path.open("r+b") as file:
        for found in re.finditer(re.escape(value), file.read()):
            os.pwrite(file.fileno(), bytes(len(value)), found.start())
            os.fsync(file.fileno())


def _main(name: str, folder: str, seed: str) -> None:
    ServerProcess.forks = True
    session = Session(Path(folder), int(seed))
    LOADS[name](session)
    Path(folder, PROMISES).write_bytes(pickle.dumps(session.promises))


if __name__ == "__main__":  # This is what runs under strace.
    _main(*sys.argv[1:])

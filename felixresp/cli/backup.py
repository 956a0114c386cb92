"""``felixresp backup``: all data of a running server, of one moment, in one file."""

from __future__ import annotations

import argparse
import os
import signal
import stat
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import BinaryIO

from felixresp.cli.failures import Parser, fail
from felixresp.cli.gradual_delete import freed_in_steps
from felixresp.cli.output.progress import Report
from felixresp.client.endpoint import Endpoint
from felixresp.client.errors import FatalError, ReplyError
from felixresp.clock import SystemClock
from felixresp.server.config_files.atomic_write import replacing
from felixresp.storage.base import StoreError
from felixresp.storage.checkpoint.backup_file import BackupFile

_DESCRIPTION = (
    "Writes all data of a running felixresp into a file, as it is at one moment, and"
    " checks that. `felixresp restore` makes a server's data of it."
)
_PASSWORD = "FELIXRESP_PASSWORD"
# A server that writes to the same disk never waits for more of the file than that.
_SYNC_BYTES = 2 * 2**20
_STDOUT = 1
_UNFINISHED = ".unfinished"
_LOOK_S = 0.02  # While the server makes its checkpoint, it is asked this often.


def parser() -> argparse.ArgumentParser:
    made = Parser(
        prog="felixresp backup",
        description=_DESCRIPTION,
        epilog=f"A password may stand in {_PASSWORD}; else it is asked for.",
    )
    made.add_argument("server", help="redis://, rediss:// or unix://")
    made.add_argument("file", help="it is replaced; a pipe, or - for standard output")
    return made


def run(words: Sequence[str]) -> int:
    """The exit status."""
    given = parser().parse_args(words)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with closing(Endpoint(given.server, _PASSWORD)) as server:
            size, is_streamed = _back_up(server, given.file)
    except (FatalError, ReplyError, StoreError) as error:
        return fail(error)
    except OSError as error:
        return fail(f"cannot write {given.file}: {error.strerror}")
    except KeyboardInterrupt:
        return fail("stopped; there is no backup")
    output = sys.stderr if is_streamed else sys.stdout
    print(f"{given.file} has all data of that moment, {size} bytes", file=output)
    return 0


def _back_up(server: Endpoint, name: str) -> tuple[int, bool]:
    """Its size, and whether it went into a stream."""
    if not server.is_felixresp:
        msg = f"{server.name} is no felixresp: its own tools make its backups"
        raise FatalError(msg)
    stream = _open_stream(name)
    if stream is None:
        size = _replace(server, Path(name))
    else:
        with stream:
            size = _send(server, stream)
    return size, stream is not None


def _open_stream(name: str) -> BinaryIO | None:
    """Standard output, a pipe or a device; None for a file that is to be replaced."""
    try:
        found = os.fstat(_STDOUT) if name == "-" else Path(name).stat()
    except FileNotFoundError:
        return None
    if name == "-" and os.path.samestat(found, Path(os.devnull).stat()):
        msg = "standard output is closed or discarded: name a file, or use a pipe"
        raise FatalError(msg)
    if os.path.samestat(found, os.fstat(_STDOUT)):
        return open(_STDOUT, "wb", closefd=False)
    # Without a link it is a deleted file, named as /dev/fd/N.
    is_file = stat.S_ISREG(found.st_mode) and found.st_nlink
    return None if is_file else Path(name).open("wb")


def _send(server: Endpoint, stream: BinaryIO) -> int:
    if stream.isatty():
        msg = "a backup is not written to a terminal: name a file, or use a pipe"
        raise FatalError(msg)
    server.ask("BACKUP", "START")
    size = sum(map(stream.write, _pieces(server)))
    stream.flush()
    mode = os.fstat(stream.fileno()).st_mode
    if stat.S_ISREG(mode) or stat.S_ISBLK(mode):
        os.fsync(stream.fileno())
    return size


def _replace(server: Endpoint, path: Path) -> int:
    # This comes first: a second run is refused before it touches the first one's file.
    server.ask("BACKUP", "START")
    stale = Path(os.path.realpath(path) + _UNFINISHED)
    with freed_in_steps(stale):
        stale.unlink(missing_ok=True)
    # A hard link is how people keep an earlier backup, so it keeps its content.
    with (
        freed_in_steps(path),
        replacing(path, _UNFINISHED, 0o666, follow_hard_links=False) as file,
    ):
        synced = 0
        for piece in _pieces(server):
            file.write(piece)
            if file.tell() - synced > _SYNC_BYTES:
                file.flush()
                os.fdatasync(file.fileno())
                synced = file.tell()
        file.flush()
        BackupFile(Path(file.name))  # It raises StoreError if anything is wrong.
        return file.tell()


def _pieces(server: Endpoint) -> Iterator[bytes]:
    clock, report = SystemClock(), Report()
    while (piece := server.ask("BACKUP", "READ")) != b"":
        if piece is None:
            clock.sleep(_LOOK_S)
        else:
            report.count("bytes", len(piece))
            yield piece

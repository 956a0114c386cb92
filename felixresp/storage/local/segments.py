"""The journal's end: one write and one sync per frame, into segments made ahead.

Never are two frames on their way to the disk, which could keep the second only.

A frame goes to the current segment; when it does not fit, to the next one that
is ready. Where none is, the file grows and ``segments_late`` says so. A frame
larger than a segment starts one of its own, which grows by it.

A thread takes space before it is needed: a segment is zeroed for real, synced and
renamed into place before a frame goes into it; a recycled one gets a new header, and
so a new salt. What fails there (a full disk) is remembered, never raised: the server
stops taking new data.
"""

from __future__ import annotations

import errno
import os
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from queue import SimpleQueue
from threading import Thread
from typing import Final

from felixresp.config import MiB
from felixresp.storage.base import Statistics
from felixresp.storage.checkpoint.checkpointer import LATER_MAX
from felixresp.storage.formats.frames import (
    BLOCK_BYTES,
    Position,
    align,
    encode_frame,
    encode_segment,
    segment_path,
)
from felixresp.storage.local.disk import Disk
from felixresp.storage.local.disk_space import DiskSpace
from felixresp.storage.local.sync_marker import SyncMarker

READY_MIN = 2
_RETRY_MS = 1000
_SALT_BYTES = 16
_DONTNEED: Final = os.POSIX_FADV_DONTNEED
_PAGE_BYTES: Final = 4096
_ZEROS: Final = bytes(_PAGE_BYTES)


@dataclass(slots=True)
class Segment:
    """An open segment file."""

    number: int
    file: int
    salt: bytes
    size_bytes: int


@dataclass(frozen=True, slots=True)
class _Make:
    """Make a segment, of a used file where one is given."""

    used: Path | None


@dataclass(frozen=True, slots=True)
class _Remove:
    used: Path


def make_short(directory: Path, number: int, disk: Disk) -> Segment:
    """A segment that has only its header, and grows as it is written."""
    return _make(directory, number, BLOCK_BYTES, disk, lambda _: None)


class Preallocator:
    """Keeps segments ready. All but ``_work`` runs on the caller's thread."""

    def __init__(
        self, directory: Path, room: DiskSpace, next_number: int, disk: Disk
    ) -> None:
        self.failure: Exception | None = None
        self._directory = directory
        self._room = room
        self._segment_bytes = room.segment_bytes
        self._next_number = next_number
        self._disk = disk
        self._ready: deque[Segment] = deque()
        self._coming = 0  # This many are asked for, and have not come yet.
        self._returning = 0  # Of those, so many are made of used ones.
        self._stopped = False  # A frame needs the room now.
        self._retry_ms: int | None = None
        self._jobs: SimpleQueue[_Make | _Remove | None] = SimpleQueue()
        self._results: SimpleQueue[tuple[_Make, Segment | Exception]] = SimpleQueue()
        self._thread = Thread(target=self._work, name="segments", daemon=True)
        self._thread.start()

    @property
    def ready(self) -> int:
        self._collect()
        return len(self._ready)

    @property
    def lacking(self) -> bool:
        """There is no room for new ones, and too few are ready or come back."""
        if self.failure is None:
            return False
        self._collect()
        return len(self._ready) + self._returning < READY_MIN

    def take(self) -> Segment | None:
        """The next segment, None when it is not ready."""
        self._collect()
        segment = self._ready.popleft() if self._ready else None
        if self.failure is None:
            self._ask()
        return segment

    def give_room(self) -> bool:
        """A frame needs the room of the segments that are being made, or of one that is
        ready. False when there is none."""
        if self._coming:
            self._stopped = True
            while self._coming:
                self._take(*self._results.get())
            self._stopped = False
            return True
        if not self._ready:
            return False
        segment = self._ready.pop()
        os.close(segment.file)
        self._disk.remove(segment_path(self._directory, segment.number))
        self._next_number = segment.number  # The numbers have no gap.
        return True

    def recycle(self, used: Sequence[Path], wanted: int = 0) -> None:
        """No frame of these segments is needed any more. Some stay for the time until
        the next checkpoint, ``wanted`` if that is not too many; the rest is removed."""
        self._collect()
        checkpoint_bytes = self._room.checkpoint_bytes
        usual = checkpoint_bytes // self._segment_bytes
        most = LATER_MAX * checkpoint_bytes // self._segment_bytes
        ready_max = READY_MIN + min(max(wanted, usual), most) + 1
        for path in used:
            is_whole = path.stat().st_size == self._segment_bytes
            if is_whole and len(self._ready) + self._coming < ready_max:
                self._coming += 1
                self._returning += 1
                self._jobs.put(_Make(path))
            else:
                self._jobs.put(_Remove(path))

    def tick(self, now_ms: int) -> None:
        """Ask again a while after a failure."""
        self._collect()
        if self.failure is None:
            self._ask()
        elif self._retry_ms is None:
            self._retry_ms = now_ms + _RETRY_MS
        elif self._retry_ms <= now_ms:
            self._retry_ms = None
            self._ask()

    def close(self) -> None:
        self._jobs.put(None)
        self._thread.join()
        self._collect()
        for segment in self._ready:
            os.close(segment.file)
        self._ready.clear()

    def _ask(self) -> None:
        while len(self._ready) + self._coming < READY_MIN:
            self._coming += 1
            self._jobs.put(_Make(None))

    def _collect(self) -> None:
        while not self._results.empty():
            self._take(*self._results.get())

    def _take(self, job: _Make, result: Segment | Exception) -> None:
        self._coming -= 1
        self._returning -= job.used is not None
        if isinstance(result, Exception):
            self.failure = result
        else:
            self.failure = None
            self._ready.append(result)

    def _work(self) -> None:
        while (job := self._jobs.get()) is not None:
            try:
                if isinstance(job, _Remove):
                    self._disk.remove(job.used)
                    continue
                segment = self._fill(job.used)
            except Exception as exc:  # The thread goes on, or nothing is made again.
                if isinstance(job, _Make):
                    self._results.put((job, exc))
            else:
                self._results.put((job, segment))

    def _fill(self, used: Path | None) -> Segment:
        number = self._next_number
        segment = self._fill_as(number, used)
        # What failed is tried again under its number: one that is not there was lost.
        self._next_number += 1
        return segment

    def _check(self, size_bytes: int) -> None:
        """Raises OSError: checkpoints and frames come before a segment made ahead."""
        if self._stopped or not self._room.has(size_bytes):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def _fill_as(self, number: int, used: Path | None) -> Segment:
        if used is None:
            size_bytes = self._segment_bytes
            return _make(self._directory, number, size_bytes, self._disk, self._check)
        salt = os.urandom(_SALT_BYTES)
        file = os.open(used, os.O_RDWR)
        try:
            self._disk.write(file, encode_segment(number, salt), 0)
            self._disk.sync(file)
            self._disk.rename(used, segment_path(self._directory, number))
            self._disk.sync_directory(self._directory)
        except Exception:
            os.close(file)
            raise
        return Segment(number, file, salt, self._segment_bytes)


def _make(
    directory: Path,
    number: int,
    size_bytes: int,
    disk: Disk,
    check: Callable[[int], None],
) -> Segment:
    """``check`` is told how many bytes are still to come, and may raise OSError."""
    salt = os.urandom(_SALT_BYTES)
    path = directory / f"filling-{number:016}"
    file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o644)
    try:
        disk.write(file, encode_segment(number, salt), 0)
        zeros = b""
        for start in range(BLOCK_BYTES, size_bytes, MiB):
            left = size_bytes - start
            check(left)
            if len(zeros) != min(MiB, left):  # Clients wait while memory is zeroed.
                zeros = bytes(min(MiB, left))
            disk.write(file, zeros, start)
            disk.sync(file)  # It syncs in steps: a commit never waits behind much.
            disk.fadvise(file, 0, 0, _DONTNEED)  # Nobody reads the zeros.
        disk.sync(file)
        disk.rename(path, segment_path(directory, number))
        disk.sync_directory(directory)
    except Exception:
        os.close(file)
        disk.remove(path)
        raise
    return Segment(number, file, salt, size_bytes)


class JournalWriter:
    """A frame is durable after ``append`` and ``sync``."""

    def __init__(  # noqa: PLR0913 - what it writes with
        self,
        directory: Path,
        preallocator: Preallocator,
        disk: Disk,
        statistics: Statistics,
        *,
        position: Position,
        segment: Segment,
        reached: SyncMarker,
        synced: bool,
    ) -> None:
        self.written_bytes = 0
        self._directory = directory
        self._preallocator = preallocator
        self._disk = disk
        self._statistics = statistics
        self._segment = segment
        self._reached = reached
        self._seq = position.seq
        self._offset = position.offset
        self._synced = synced
        self._under_way = False  # A frame was written, and is not synced yet.
        self._synced_to: Position | None = None  # This is not noted yet.
        self._late = False
        self._used: list[int] = []  # These earlier segments are not recycled yet.

    @property
    def position(self) -> Position:
        """Where the next frame goes."""
        return Position(self._seq, self._segment.number, self._offset)

    @property
    def has_used(self) -> bool:
        """A checkpoint gives back segments."""
        return bool(self._used)

    @property
    def room_bytes(self) -> int:
        """What the current segment still takes without growing."""
        return self._segment.size_bytes - self._offset

    def append(self, head: bytes, data: bytes) -> None:
        """After an OSError nothing may follow but this frame, where is_full() is so."""
        self.sync()
        segment, offset = self._segment, self._offset
        frame = encode_frame(self._seq, head, data, segment.salt, synced=self._synced)
        end = offset + len(frame)
        if end > segment.size_bytes and offset > BLOCK_BYTES and self._switch():
            self.append(head, data)
            return
        # To write a part of a page, the kernel would first read it from the disk.
        # That takes less time than another copy of a large frame.
        if len(frame) < MiB and end < segment.size_bytes:
            frame += _ZEROS[: min(-end % _PAGE_BYTES, segment.size_bytes - end)]
        try:
            if self._disk.pwrite(segment.file, frame, offset) < len(frame):
                self._disk.write(segment.file, frame, offset)
        except OSError:
            with suppress(OSError):  # Others may need the room that it took in vain.
                self._disk.cut(segment.file, max(segment.size_bytes, offset))
            raise
        if self._synced:
            # The kernel may forget the pages then: only recovery reads them.
            self._disk.fadvise(segment.file, offset, end - offset, _DONTNEED)
            self._under_way = True
        taken = align(end) - offset
        self._offset += taken
        self.written_bytes += taken
        self._statistics.commits += 1
        self._seq += 1

    def sync(self) -> None:
        """What was appended is durable, or OSError is raised, as by ``append``."""
        if self._under_way:
            self._under_way = False
            self._disk.sync(self._segment.file)
            self._synced_to = self.position

    def note(self) -> None:
        """Say how far the syncs came, once nobody waits."""
        if self._synced_to is not None:
            self._reached.note(self._synced_to)
            self._synced_to = None

    def recycle(self, stored: Position) -> None:
        """A checkpoint holds what stands before ``stored``."""
        done = [number for number in self._used if number < stored.segment]
        self._used = [number for number in self._used if number >= stored.segment]
        paths = [segment_path(self._directory, number) for number in done]
        self._preallocator.recycle(paths, wanted=len(paths))

    def close(self) -> None:
        self.note()
        os.close(self._segment.file)
        self._reached.close()

    def _switch(self) -> bool:
        segment = self._preallocator.take()
        if segment is None:
            if not self._late:
                self._late = True
                self._statistics.segments_late += 1
            return False
        os.close(self._segment.file)
        self._used.append(self._segment.number)
        self._segment, self._offset, self._late = segment, BLOCK_BYTES, False
        return True

"""The journal's frames after a position, read in recovery.

A frame that is not valid is the torn end of the last write, unless a valid one
with a higher number follows in this or any later segment: then what stands
between was durable and is damaged, or its segment is gone, and the server must
not start. Frames written without syncs are the exception: what a power cut left
of them ends at the first that is missing.
"""

from __future__ import annotations

from collections.abc import Iterator
from mmap import ACCESS_READ, mmap
from pathlib import Path
from typing import NamedTuple

from felixresp.storage.base import Corrupt
from felixresp.storage.formats.frames import (
    BLOCK_BYTES,
    Frame,
    Position,
    find_frame,
    read_frame,
    read_salt,
    segment_numbers,
    segment_path,
    torn_length,
)
from felixresp.storage.local.sync_marker import OR_THE_DATABASE, first_missing


class Found(NamedTuple):
    """A frame's payload and where it stands, for messages."""

    payload: bytes
    path: Path
    offset: int


class JournalReader:
    """Iterate once; then ``end`` and ``torn_bytes`` are known.

    ``clean`` says that nothing was written after ``start``: its segment may be gone.
    """

    def __init__(self, directory: Path, start: Position, *, clean: bool) -> None:
        self.end = start
        self.torn_bytes = 0
        self._directory = directory
        self._clean = clean

    def __iter__(self) -> Iterator[Found]:
        """Raises Corrupt, or StoreError for an unknown version."""
        first = self.end.segment
        numbers = [n for n in segment_numbers(self._directory) if n >= first]
        if not numbers or numbers[0] != first:
            if self._clean and self._find_later(numbers, BLOCK_BYTES) is None:
                return
            raise _missing(segment_path(self._directory, first), OR_THE_DATABASE)
        here = 0
        while True:
            scan = _Scan(self._directory, self.end)
            yield from scan.frames()
            self.end = scan.end
            later = self._find_later(numbers[here:], scan.end.offset)
            if later is None:
                self.torn_bytes = scan.torn_bytes
                return
            at, offset, frame = later
            if at == 0 or offset != BLOCK_BYTES or frame.seq != self.end.seq:
                between = range(numbers[here], numbers[here + at])
                if (path := first_missing(self._directory, between)) is not None:
                    raise _missing(path)
                if not frame.synced:
                    self.torn_bytes = scan.torn_bytes
                    return
                damaged = self.end
                in_next = at > 1 or (at == 1 and offset != BLOCK_BYTES)
                if in_next and not scan.torn_bytes:
                    # No frame began here, so the next segment's first one is damaged.
                    damaged = Position(self.end.seq, numbers[here + 1], BLOCK_BYTES)
                raise self._damaged(damaged, frame.seq, numbers[here + at])
            here += at
            self.end = Position(frame.seq, numbers[here], BLOCK_BYTES)

    def _damaged(self, place: Position, later: int, segment: int) -> Corrupt:
        """Frame ``later``, in ``segment``, is sound; it may be another journal's."""
        where = ""
        if segment != place.segment:
            where = f", in {segment_path(self._directory, segment)},"
        msg = (
            f"{segment_path(self._directory, place.segment)}: frame {place.seq} at"
            f" offset {place.offset} is damaged, and frame {later} after it{where} is"
            " not: restore a backup"
        )
        return Corrupt(msg)

    def _find_later(
        self, numbers: list[int], offset: int
    ) -> tuple[int, int, Frame] | None:
        """The next valid frame: how many segments on, its offset, the frame."""
        for on, number in enumerate(numbers):
            path = segment_path(self._directory, number)
            with path.open("rb") as file, _map(file.fileno(), path) as data:
                salt = read_salt(data, path, number)
                found = find_frame(data, offset, salt, self.end.seq)
                if found is not None:
                    return on, *found
            offset = BLOCK_BYTES
        return None


class _Scan:
    """One segment's frames from a position on."""

    def __init__(self, directory: Path, start: Position) -> None:
        self.end = start
        self.torn_bytes = 0
        self._path = segment_path(directory, start.segment)

    def frames(self) -> Iterator[Found]:
        seq, number, offset = self.end
        with self._path.open("rb") as file, _map(file.fileno(), self._path) as data:
            salt = read_salt(data, self._path, number)
            while True:
                frame = read_frame(data, offset, salt, seq)
                if frame is None or frame.seq != seq:
                    break
                found = Found(frame.payload, self._path, offset)
                offset = frame.end
                seq += 1
                yield found
            self.end = Position(seq, number, offset)
            self.torn_bytes = torn_length(data, offset, seq)


def _missing(path: Path, or_else: str = "") -> Corrupt:
    msg = (
        f"{path} is missing{or_else}, and the journal is not whole without it:"
        " put the file back or restore a backup"
    )
    return Corrupt(msg)


def _map(file: int, path: Path) -> mmap:
    try:
        return mmap(file, 0, access=ACCESS_READ)
    except ValueError:  # An empty file cannot be mapped.
        msg = f"{path}: the segment's header at offset 0 is damaged: restore a backup"
        raise Corrupt(msg) from None

"""Read the journal in recovery, and tell a torn write from corruption.

An invalid frame is a torn last write, unless a valid frame with a higher number follows
in this or a later segment. Then the data between them was durable and is damaged, or
its segment is missing, and the server must not start. Frames written without fsync are
the exception: after a power loss they end at the first missing one.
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


class LocatedFrame(NamedTuple):
    """A frame in its segment's mapped ``data``, which is valid until the next frame is
    read. The payload is not copied, because a copy might not fit into memory."""

    data: mmap
    length: int
    path: Path
    offset: int
    end: Position  # Where the journal continues.


class JournalReader:
    """Yields the frames from ``start``, once; then sets ``end`` and ``torn_bytes``.

    ``clean`` means that nothing was written after ``start``, so its segment may be
    missing.
    """

    def __init__(self, directory: Path, start: Position, *, clean: bool) -> None:
        self.end = start
        self.torn_bytes = 0
        self._directory = directory
        self._clean = clean

    def __iter__(self) -> Iterator[LocatedFrame]:
        """Raises Corrupt, or StoreError for an unknown version."""
        first = self.end.segment
        numbers = [n for n in segment_numbers(self._directory) if n >= first]
        if not numbers or numbers[0] != first:
            if self._clean and self._find_later(numbers, BLOCK_BYTES) is None:
                return
            raise _missing(segment_path(self._directory, first), OR_THE_DATABASE)

        current = 0
        while True:
            scan = _Scan(self._directory, self.end)
            yield from scan.frames()
            self.end = scan.end

            # The scan has stopped at something invalid. A valid frame further on tells
            # whether this is the journal's end, only a segment's end, or a gap.
            later = self._find_later(numbers[current:], scan.end.offset)
            if later is None:
                self.torn_bytes = scan.torn_bytes
                return

            index, offset, frame = later
            # The journal goes on only if the expected frame is first in a later
            # segment.
            if index == 0 or offset != BLOCK_BYTES or frame.seq != self.end.seq:
                self._refuse_gap(numbers[current:], later, is_torn=scan.torn_bytes > 0)
                self.torn_bytes = scan.torn_bytes
                return
            current += index
            self.end = Position(frame.seq, numbers[current], BLOCK_BYTES)

    def _refuse_gap(
        self, numbers: list[int], later: tuple[int, int, Frame], *, is_torn: bool
    ) -> None:
        """Raise Corrupt for the gap between ``end`` and the ``later`` frame, unless a
        power loss without fsync explains it.

        ``numbers`` are the segments from that of ``end`` on. ``is_torn`` means that the
        expected frame begins at ``end``, but is not valid.
        """
        index, offset, frame = later
        between = range(numbers[0], numbers[index])
        if (path := first_missing(self._directory, between)) is not None:
            raise _missing(path)
        if not frame.synced:
            return

        damaged = self.end
        in_next = index > 1 or (index == 1 and offset != BLOCK_BYTES)
        if in_next and not is_torn:
            # No frame began here, so the next segment's first one is damaged.
            damaged = Position(self.end.seq, numbers[1], BLOCK_BYTES)
        raise self._damaged(damaged, frame.seq, numbers[index])

    def _damaged(self, bad: Position, later: int, segment: int) -> Corrupt:
        """Return the error for a damaged frame that the valid frame ``later`` follows.

        If ``later`` is in another segment, the message names that file too, as it may
        be from another journal.
        """
        where = ""
        if segment != bad.segment:
            where = f", in {segment_path(self._directory, segment)},"
        msg = (
            f"{segment_path(self._directory, bad.segment)}: frame {bad.seq} at"
            f" offset {bad.offset} is damaged, and frame {later} after it{where} is"
            " not: restore a backup"
        )
        return Corrupt(msg)

    def _find_later(
        self, numbers: list[int], offset: int
    ) -> tuple[int, int, Frame] | None:
        """Find the next valid frame; return (index in ``numbers``, offset, frame)."""
        for index, number in enumerate(numbers):
            path = segment_path(self._directory, number)
            with path.open("rb") as file, _map(file.fileno(), path) as data:
                salt = read_salt(data, path, number)
                found = find_frame(data, offset, salt, self.end.seq)
                if found is not None:
                    return index, *found
            offset = BLOCK_BYTES
        return None


class _Scan:
    """One segment's frames from a position on."""

    def __init__(self, directory: Path, start: Position) -> None:
        self.end = start
        self.torn_bytes = 0
        self._path = segment_path(directory, start.segment)

    def frames(self) -> Iterator[LocatedFrame]:
        seq, number, offset = self.end
        with self._path.open("rb") as file, _map(file.fileno(), self._path) as data:
            salt = read_salt(data, self._path, number)
            while True:
                frame = read_frame(data, offset, salt, seq)
                if frame is None or frame.seq != seq:
                    break
                seq += 1
                end = Position(seq, number, frame.end)
                yield LocatedFrame(data, frame.length, self._path, offset, end)
                offset = frame.end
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

"""Read every intact frame of a journal, also those behind damage."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import chain, islice
from mmap import mmap
from pathlib import Path

from felixresp.config import MiB
from felixresp.storage.base import Corrupt
from felixresp.storage.formats.frames import (
    BLOCK_BYTES,
    FRAME_BYTES,
    SEGMENT_HEAD,
    Frame,
    find_frame,
    frame_syndrome,
    read_frame,
    read_salt,
    segment_numbers,
    segment_path,
)
from felixresp.storage.formats.records import State
from felixresp.storage.local.repair.bits import corrected, each_bit, find_flip, unwind
from felixresp.storage.local.repair.pages.commits import ReadablePages
from felixresp.storage.local.repair.report import DAMAGED, DROPPED, Report
from felixresp.storage.local.store import BATCH_HEAD
from felixresp.storage.local.sync_marker import read_sync_marker

_SALT_TRIES = 8  # Frames from which a lost salt is computed.


class Journal:
    """The journal after a checkpoint, or all of it if ``state`` is None. ``seq`` is the
    number of the next frame."""

    def __init__(self, folder: Path, state: State | None, report: Report) -> None:
        self.seq = state.position.seq if state else 1
        self._folder = folder
        self._state = state
        self._report = report
        marker = read_sync_marker(folder)
        self._synced_seq = marker.seq if marker else 0
        self._first = state.position.segment if state else 0
        self._numbers = [n for n in segment_numbers(folder) if n >= self._first]
        self.last_segment = max(
            self._first, marker.segment if marker else 0, *self._numbers
        )

    def batches(self) -> Iterator[bytes | None]:
        """Yield each batch of changes, and None where frames are missing.

        Raises StoreError for another release's journal.
        """
        state = self._state
        for number in self._numbers:
            path = segment_path(self._folder, number)
            at = BLOCK_BYTES
            if state and number == self._first:
                at = state.position.offset

            with _loaded(path) as data:
                salt = self._salt(data, path, number)
                while found := self._next_frame(data, at, salt, path):
                    offset, frame = found
                    if frame.seq > self.seq or offset != at:
                        if not frame.synced and self._may_end(number):
                            return
                        self._report.add(
                            DAMAGED, f"the journal before {path.name}, offset {offset}"
                        )
                        self._skip_to(frame.seq)
                        yield None
                    yield from _batches(data, offset + FRAME_BYTES, frame.length)
                    self.seq, at = frame.seq + 1, frame.end
        if self._check_end():
            yield None

    def _may_end(self, number: int) -> bool:
        """Whether a gap is what a power cut leaves of a journal without fsync."""
        has_all = self._numbers.index(number) == number - self._first
        return has_all and self._synced_seq <= self.seq and self._report.is_empty

    def _check_end(self) -> bool:
        """Return whether the last commits may be lost."""
        state = self._state
        if is_lost := self._synced_seq > self.seq:
            self._report.add(DAMAGED, "the end of the journal is missing")
            self._skip_to(self._synced_seq)
        if state is None or self._first in self._numbers:
            return is_lost
        if not state.clean or self.seq > state.position.seq:
            name = segment_path(self._folder, self._first).name
            self._report.add(DAMAGED, f"{name} is missing")
            if self.seq == state.position.seq:
                self._report.add(DROPPED, f"the commits from {self.seq} on, if any")
                return True
        return is_lost

    def _skip_to(self, seq: int) -> None:
        if seq > self.seq:
            unless = "" if self._state else ", unless data.mdb has them"
            self._report.add(
                DROPPED,
                f"the commits {self.seq} to {seq - 1} of the journal{unless}; which"
                " keys they changed is unknown",
            )
        self.seq = seq

    def _salt(self, data: mmap, path: Path, number: int) -> bytes:
        """Return a segment's salt. If the header is damaged, correct it, or compute an
        equivalent salt from the frames."""
        try:
            return read_salt(data, path, number)
        except Corrupt:
            self._report.add(DAMAGED, f"{path.name}: its header")

        head = data[: SEGMENT_HEAD.size].ljust(SEGMENT_HEAD.size, b"\0")
        _, head = corrected(b"", head) or (b"", head)
        salts: list[bytes] = [SEGMENT_HEAD.unpack(head)[3]]
        if find_frame(data, BLOCK_BYTES, salts[0], self.seq):
            return salts[0]

        for salt in islice(self._fitting_salts(data), _SALT_TRIES):
            if salt in salts:  # Two frames agree.
                return salt
            salts.append(salt)
        return salts[0]

    def _fitting_salts(self, data: mmap) -> Iterator[bytes]:
        """Yield for each frame the four bytes with which, as a salt, it is valid."""
        for at in range(BLOCK_BYTES, len(data), BLOCK_BYTES):
            if found := frame_syndrome(data, at, bytes(4), self.seq):
                syndrome, covered_bytes, _ = found
                yield unwind(syndrome, covered_bytes).to_bytes(4, "little")

    def _next_frame(
        self, data: mmap, at: int, salt: bytes, path: Path
    ) -> tuple[int, Frame] | None:
        """Return the next valid frame and its offset, correcting one flipped bit."""
        if frame := read_frame(data, at, salt, self.seq):
            return at, frame
        if at + FRAME_BYTES > len(data):
            return None

        in_payload = []
        if found := frame_syndrome(data, at, salt, self.seq):
            syndrome, _, length = found
            if flip := find_flip(syndrome, length):
                in_payload.append((at + FRAME_BYTES + flip[0], flip[1]))
        for offset, mask in chain(in_payload, each_bit(at, at + FRAME_BYTES)):
            data[offset] ^= mask
            if frame := read_frame(data, at, salt, self.seq):
                text = f"{path.name}: a flipped bit, which is corrected, in a frame"
                self._report.add(DAMAGED, text)
                return at, frame
            data[offset] ^= mask

        return find_frame(data, at, salt, self.seq)


def _batches(data: mmap, at: int, length: int) -> Iterator[bytes]:
    end = at + length
    while at < end:
        start = at + BATCH_HEAD.size
        at = start + BATCH_HEAD.unpack_from(data, at)[2]
        yield data[start : min(at, end)]


@contextmanager
def _loaded(path: Path) -> Iterator[mmap]:
    """Read a segment into memory. The file is not mapped, because an unreadable block
    would then kill the process."""
    with path.open("rb") as file:
        blocks = ReadablePages(file.fileno())
        with mmap(-1, blocks.size_bytes or 1) as data:
            for at in range(0, blocks.size_bytes, MiB):
                data.write(blocks.read(at, MiB))
            yield data

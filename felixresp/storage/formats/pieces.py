"""Encode a large batch in pieces, so that memory never holds all of its bytes twice.

Each piece has whole changes, and is replayed by itself. This module must stay
interpreted: compiled code never lets the heartbeat's thread run.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from felixresp.config import MiB
from felixresp.engine.changes import Change, Edited
from felixresp.engine.collections.deltas import REMOVE
from felixresp.engine.collections.member_collection import MemberCollection
from felixresp.storage.formats.codec import encode_changes

PIECE_BYTES: Final = 4 * MiB


def encode_pieces(
    changes: Iterable[Change], before: Sequence[bytes] = ()
) -> Iterator[bytes]:
    """Like ``encode_changes``. A piece ends with the change that fills it."""
    encoded = (encode_changes([each]) for each in _split_removals(changes))
    if before:
        yield b"".join(before)
    for run in _runs(encoded):
        yield b"".join(run)


def _split_removals(changes: Iterable[Change]) -> Iterator[Change]:
    """Yield the changes, with a large removal of members divided into several.

    The removal of a range names all of its members, so it can exceed a piece.
    """
    for change in changes:
        if (
            type(change) is Edited
            and change.op == REMOVE
            and isinstance(change.target, MemberCollection)
        ):
            for words in _runs(change.words):
                yield Edited(change.target, REMOVE, words)
        else:
            yield change


def _runs(texts: Iterable[bytes]) -> Iterator[list[bytes]]:
    """Group the texts into lists of about PIECE_BYTES."""
    run: list[bytes] = []
    size = 0
    for text in texts:
        run.append(text)
        size += len(text)
        if size >= PIECE_BYTES:
            yield run
            run, size = [], 0
    if run:
        yield run

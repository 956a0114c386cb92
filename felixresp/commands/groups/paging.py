"""SKIP and COUNT: which part of a long list a request wants."""

from __future__ import annotations

from typing import Final

from felixresp.commands.args import Args
from felixresp.commands.error_texts import (
    COUNT_NOT_POSITIVE,
    SKIP_OUT_OF_RANGE,
    CommandError,
)

_SKIP_MAX: Final = 100_000  # What is skipped is put in order too, and takes memory.
_COUNT_MAX: Final = 1000


def read_skip(args: Args) -> int:
    skip = args.int()
    if not 0 <= skip <= _SKIP_MAX:
        raise CommandError(SKIP_OUT_OF_RANGE)
    return skip


def read_count(args: Args, at_most: int = _COUNT_MAX) -> int:
    """No reply has more than ``at_most``, whatever is asked for."""
    count = args.int(error=COUNT_NOT_POSITIVE)
    if count <= 0:
        raise CommandError(COUNT_NOT_POSITIVE)
    return min(count, at_most)

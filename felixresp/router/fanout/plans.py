"""Which requests involve several shards."""

from __future__ import annotations

from felixresp.commands.command import Command
from felixresp.router.operation import Caller, Operation

NAMES: frozenset[bytes] = frozenset()


def plan(_client: Caller, _command: Command, _request: list[bytes]) -> Operation | None:
    return None


def refusal_in_multi(
    _db: int, _command: Command, _request: list[bytes]
) -> bytes | None:
    return None

"""How a request uses its keys, as the flags of COMMAND GETKEYSANDFLAGS.

The command table has the most that a command may do. A few commands do less, depending
on their options, and then need fewer permissions.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from felixresp.commands.command import Command

_CONDITIONS = frozenset((b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"))
# BITFIELD's read-only operations, and their lengths in arguments.
_READ_ONLY_ARGC = {b"GET": 3, b"OVERFLOW": 2}


def uses_of(command: Command, request: Sequence[bytes]) -> Sequence[str]:
    """Return the key flags: one item for all keys, or one per key."""
    assert command.keys is not None
    find = _VARIABLE.get(command.name)
    return (find(request),) if find else command.keys.uses


def _use_of_set(request: Sequence[bytes]) -> str:
    options = {arg.upper() for arg in request[3:]}
    if b"GET" in options:
        return "RW access update"
    return "OW update" if _CONDITIONS.isdisjoint(options) else "RW update"


def _use_of_delex(request: Sequence[bytes]) -> str:
    options = {arg.upper() for arg in request[2:]}
    return "RM delete" if _CONDITIONS.isdisjoint(options) else "RW delete"


def _use_of_bitfield(request: Sequence[bytes]) -> str:
    at = 2
    while at < len(request):
        at += _READ_ONLY_ARGC.get(request[at].upper(), len(request))
    return "RO access" if at == len(request) else "RW access update"


_VARIABLE: Mapping[bytes, Callable[[Sequence[bytes]], str]] = {
    b"set": _use_of_set,
    b"delex": _use_of_delex,
    b"bitfield": _use_of_bitfield,
}

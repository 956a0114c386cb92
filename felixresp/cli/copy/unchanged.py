"""Which keys a run can pass over, because nothing happened to them since the last one.

While clients are held for the last copy, they wait for this. So it asks little of each
key, and both servers at the same time.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet

from felixresp.cli.copy.notes import Note
from felixresp.cli.copy.stream_info import of_stream, read_facts
from felixresp.client.connection import Request
from felixresp.client.endpoint import Endpoint, ask_each
from felixresp.client.errors import ReplyError

_LONG_BYTES = 8192  # Longer strings are compared elsewhere, a few at a time.


def unchanged(
    source: Endpoint, target: Endpoint, notes: Mapping[bytes, Note]
) -> AbstractSet[bytes]:
    """Of the keys that have notes. Others that are the same may be missing."""
    if not (source.is_felixresp or target.is_felixresp):
        return set()  # There are other types, which would refuse GETRANGE.
    whole = {key: note for key, note in notes.items() if not note.half_done}
    streams = {key: note for key, note in whole.items() if of_stream(note.source)}
    strings = [key for key in whole if key not in streams]
    return _strings(source, target, strings) | _streams(source, target, streams)


def _strings(
    source: Endpoint, target: Endpoint, keys: Sequence[bytes]
) -> AbstractSet[bytes]:
    """Those with the same value and the same expiry on both sides."""
    requests: list[Request] = []
    for key in keys:
        requests += ("GETRANGE", key, 0, _LONG_BYTES - 1), ("PEXPIRETIME", key)
    old, new = ask_each([source, target], requests)
    return {
        key
        for key, value, expire_ms, *there in zip(
            keys, old[::2], old[1::2], new[::2], new[1::2], strict=True
        )
        if [value, expire_ms] == there and len(value) < _LONG_BYTES
    }


def _streams(
    source: Endpoint, target: Endpoint, notes: Mapping[bytes, Note]
) -> AbstractSet[bytes]:
    """Those that nobody works on, and that are as the last run saw them."""
    try:
        old, new = read_facts(list(notes), source, target)
    except ReplyError:
        return set()  # The copy names the keys that are refused.
    return {
        key
        for key, facts in old.items()
        if facts.is_idle
        and facts.source_mark() == notes[key].source
        and key in new
        and facts.iids <= new[key].iids  # Else the run says that they are missing.
        and new[key].is_as(notes[key].target)
    }

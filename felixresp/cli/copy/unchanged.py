"""Find the keys that have not changed since the last run, and need no copying.

During a migration's final run, clients are paused and wait for this check. It therefore
reads little per key, and queries both servers in parallel.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet

from felixresp.cli.copy.collection_pages import is_collection_fingerprint
from felixresp.cli.copy.notes import Note
from felixresp.cli.copy.stream_info import is_stream_fingerprint, read_facts
from felixresp.client.errors import ReplyError
from felixresp.tools.queries.connection import Request
from felixresp.tools.queries.endpoint import Endpoint, ask_each

_LONG_BYTES = 8192  # Longer strings are compared by ValueCopy, in small batches.


def unchanged(
    source: Endpoint, target: Endpoint, notes: Mapping[bytes, Note]
) -> AbstractSet[bytes]:
    """Return noted keys that are certainly unchanged; some may be missed."""
    if not (source.is_felixresp or target.is_felixresp):
        # Between two Redis servers, keys of other types are noted like strings, and
        # GETRANGE would fail on them.
        return set()

    complete = {
        key: note
        for key, note in notes.items()
        if not note.half_done and not is_collection_fingerprint(note.target)
    }
    streams = {
        key: note
        for key, note in complete.items()
        if is_stream_fingerprint(note.source)
    }
    strings = [key for key in complete if key not in streams]
    return _strings(source, target, strings) | _streams(source, target, streams)


def _strings(
    source: Endpoint, target: Endpoint, keys: Sequence[bytes]
) -> AbstractSet[bytes]:
    """Return the strings whose value and expiry are the same on both servers."""
    requests: list[Request] = []
    for key in keys:
        requests += ("GETRANGE", key, 0, _LONG_BYTES - 1), ("PEXPIRETIME", key)
    old, new = ask_each([source, target], requests)
    return {
        key
        for key, value, expire_ms, *in_target in zip(
            keys, old[::2], old[1::2], new[::2], new[1::2], strict=True
        )
        if [value, expire_ms] == in_target and len(value) < _LONG_BYTES
    }


def _streams(
    source: Endpoint, target: Endpoint, notes: Mapping[bytes, Note]
) -> AbstractSet[bytes]:
    """Return the streams that have no pending entries and match their notes."""
    try:
        in_source, in_target = read_facts(list(notes), source, target)
    except ReplyError:
        return set()  # The full copy reports which keys cause errors.

    return {
        key
        for key, facts in in_source.items()
        if facts.is_idle
        and facts.source_fingerprint() == notes[key].source
        and key in in_target
        # If the target lacks idempotent IDs, the full copy must run to report that.
        and facts.iids <= in_target[key].iids
        and in_target[key].matches(notes[key].target)
        and in_target[key].has_key_rules_of(facts)
    }

"""Keyspace events: what Redis calls each change, and of which class it is.

They follow from the one list of changes. A change has the name of its event in the
column ``event``; here stands what only the changes around it can tell.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from felixresp.engine import changes as of
from felixresp.engine.changes import (
    OVERWRITTEN,
    Change,
    Dropped,
    ExpirySet,
    Flushed,
    Renamed,
    Swapped,
)
from felixresp.engine.groups.group import Group
from felixresp.engine.keys.string_value import String
from felixresp.engine.value import Value

Named = tuple[str, bytes]  # This is a class and an event.
_Home = tuple[int, bytes]  # This is a database and a key.

GENERIC, EXPIRED, NEW, REPLACED, RETYPED = "g", "x", "n", "o", "c"


class Event(NamedTuple):
    """``place`` is that of its change in the list."""

    place: int
    kind: str  # It is the letter of the class in notify-keyspace-events.
    name: bytes
    db: int
    key: bytes


def events(changes: Sequence[Change]) -> Iterator[Event]:
    """The events of one command or EXEC, in Redis's order."""
    before: Change | None = None
    places = homes(changes)
    for place, change in enumerate(changes):
        if isinstance(change, Renamed):
            yield from _renamed(place, change, before)
            before = change
            continue
        for kind, name in _names(change, before):
            yield Event(place, kind, name, *places[place])
        # An expiry that goes with the old value is a part of SET.
        if not (isinstance(change, ExpirySet) and not change.event):
            before = change


def homes(changes: Sequence[Change]) -> Sequence[_Home]:
    """Where the value of each change stood then: it only knows where it is now."""
    found: list[_Home] = []
    known: dict[Value, _Home] = {}  # These values are renamed or dropped later on.
    # A database's number after all changes leads to the one that it had at this point.
    swapped: dict[int, int] = {}
    for change in reversed(changes):
        if isinstance(change, Swapped):
            pair = {change.first: change.second, change.second: change.first}
            for db in (*swapped, *pair):
                swapped.setdefault(db, db)
            swapped = {db: pair.get(was, was) for db, was in swapped.items()}
            known = {v: (pair.get(db, db), key) for v, (db, key) in known.items()}
            found.append((0, b""))
            continue
        if isinstance(change, Flushed):
            found.append((change.db, b""))
            continue
        target = change.target
        value: Value = target.stream if isinstance(target, Group) else target
        if isinstance(change, Dropped):
            known[value] = value.db, value.key  # No later swap reached it.
        here = swapped.get(value.db, value.db), value.key
        found.append(known.get(value, here))
        if isinstance(change, Renamed):
            known[value] = change.old_db, change.old_key
    return found[::-1]


def _names(change: Change, before: Change | None) -> Sequence[Named]:
    """The events at the change's own key."""
    if (in_context := _IN_CONTEXT.get(type(change))) is not None:
        return in_context(change, before)
    if not change.event:
        return ()
    target: Any = change.target
    value: Value = target.stream if isinstance(target, Group) else target
    return ((value.EVENT_CLASS, change.event),)


def _renamed(place: int, change: Renamed, before: Change | None) -> Iterator[Event]:
    verb = change.event if change.db == change.old_db else b"move"
    new = change.db, change.key
    yield Event(place, NEW, b"new", *new)
    yield Event(place, GENERIC, verb + b"_from", change.old_db, change.old_key)
    yield Event(place, GENERIC, verb + b"_to", *new)
    for kind, name in _replaced(change, before):
        yield Event(place, kind, name, *new)


def _replaced(change: Change, before: Change | None) -> Sequence[Named]:
    """What stood under the key is gone since the change before this one."""
    if not isinstance(before, Dropped) or before.event != OVERWRITTEN:
        return ()
    if type(before.target) is type(change.target):
        return ((REPLACED, OVERWRITTEN),)
    return (REPLACED, OVERWRITTEN), (RETYPED, b"type_changed")


def _created(change: of.Created, before: Change | None) -> Sequence[Named]:
    return _replaced(change, before) or ((NEW, change.event),)


def _restored(change: of.Restored, before: Change | None) -> Sequence[Named]:
    return (NEW, b"new"), (GENERIC, change.event), *_replaced(change, before)


def _dropped(change: Dropped, _: Change | None) -> Sequence[Named]:
    if change.event in (b"", OVERWRITTEN):
        return ()
    kind = EXPIRED if change.event == b"expired" else GENERIC
    return ((kind, change.event),)


def _string_set(change: of.StringSet, before: Change | None) -> Sequence[Named]:
    """SET replaces a string; INCR and its like change it."""
    named = ((String.EVENT_CLASS, change.event),) if change.event else ()
    fresh = isinstance(before, of.Created) and before.target is change.target
    if change.event != b"set" or fresh:
        return named
    return (REPLACED, OVERWRITTEN), *named


def _expiry_set(change: ExpirySet, _: Change | None) -> Sequence[Named]:
    return ((GENERIC, change.event),) if change.event else ()


_IN_CONTEXT: Mapping[type[Change], Callable[[Any, Change | None], Sequence[Named]]] = {
    of.Created: _created,
    Dropped: _dropped,
    of.Restored: _restored,
    ExpirySet: _expiry_set,
    of.StringSet: _string_set,
}

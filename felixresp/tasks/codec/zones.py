"""The time zones in a value, of which pydantic's JSON keeps only the UTC offsets.

A zone is written as the path to its time, with ``tz=NAME`` as the last step. These
paths join those of the unset fields, since every carrier of a job or a result has a
place for them, and a reader ignores a path that it cannot follow.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, MutableMapping, MutableSequence
from datetime import datetime, time
from functools import lru_cache
from typing import Any
from zoneinfo import ZoneInfo

from pydantic_core import TzInfo

from felixresp.tasks.codec import typed, values
from felixresp.tasks.codec.values import Path
from felixresp.worker.failures import warn

_ZONE = "tz="
_KEY = "key="  # Begins the step to a mapping's key itself, and not to its value.


def find(value: Any, path: Path = ()) -> Iterator[Path]:
    """Yield a path for each time that has a named zone."""
    if isinstance(value, values.TIMES) and (name := typed.zone_name(value)):
        yield *path, _ZONE + name
    for key, part in values.parts_of(value) or ():
        if isinstance(value, Mapping) and isinstance(key, values.TIMES):
            yield from find(key, (*path, _KEY + _step(key)))
        if type(part) not in values.SCALARS:
            step = _step(part if isinstance(value, values.SETS) else key)
            yield from find(part, (*path, step))


def restore(value: Any, paths: Iterable[Path]) -> Any:
    """Return the value with the zones of these paths. It may be changed in place."""
    zoned = [tuple(map(str, one)) for one in paths if str(one[-1]).startswith(_ZONE)]
    return _restored(value, values.exclusions(zoned)) if zoned else value


def _restored(value: Any, tree: Any) -> Any:
    if not isinstance(tree, dict):
        return value
    if isinstance(value, values.TIMES):
        return _with_zone(value, next(iter(tree)))
    if isinstance(value, values.SETS):
        return type(value)(_restored(one, tree.get(_step(one))) for one in value)
    if isinstance(value, tuple):
        # A named tuple's own constructor takes no iterable.
        return tuple.__new__(type(value), _restored(list(value), tree))

    for key, part in list(values.parts_of(value) or ()):
        step = _step(key)
        restored = _restored(part, tree.get(step))
        if isinstance(value, MutableMapping):
            del value[key]  # An assignment would keep the old key.
            value[_restored(key, tree.get(_KEY + step))] = restored
        elif restored is not part:
            _replace(value, key, restored)
    return value


def _replace(holder: Any, key: Any, part: object) -> None:
    """Replace an item or a field, even a frozen one, without marking it as set."""
    if isinstance(holder, MutableSequence):
        holder[key] = part
    elif values.is_model(holder) and key in (extra := holder.model_extra or {}):
        extra[key] = part
    elif not isinstance(holder, Mapping):
        object.__setattr__(holder, key, part)


def _with_zone(moment: datetime | time, step: str) -> datetime | time:
    """Give a time its zone, unless a validator has chosen another."""
    # A time of day has no offset in a zone, so it arrives without any.
    is_as_read = isinstance(moment.tzinfo, TzInfo) or (
        isinstance(moment, time) and moment.tzinfo is None
    )
    if not (is_as_read and (zone := _zone(step.removeprefix(_ZONE)))):
        return moment
    if isinstance(moment, time):
        return moment.replace(tzinfo=zone)
    return typed.in_zone(moment, zone)


@lru_cache(1000)
def _zone(name: str) -> ZoneInfo | None:
    try:
        return ZoneInfo(name)
    except Exception:  # The name is looked up as a file, and then as a module.
        message = "the time zone %r is unknown, so times keep only their UTC offset"
        warn(f"{message}: update tzdata", name[:200])
        return None


def _step(key: object) -> str:
    """Name a key, or a member of a set, alike with and without its zones."""
    data = key if type(key) in (str, int) else values.as_input(key, ())
    return str(data) if isinstance(data, str | int) else json.dumps(data)

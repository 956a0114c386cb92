"""Merge the rows of several partitions. Each field names its rule in its type."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cache
from itertools import chain
from typing import Annotated, Any, TypeVar, cast, get_type_hints

from felixresp.engine.rates import DIGITS

_T = TypeVar("_T")
_NUMBERS = int, float, int | None, float | None


def _total(values: Iterable[float]) -> float:
    return round(sum(values), DIGITS)


def earliest(times: Iterable[int]) -> int:
    """Return the earliest of the times, where 0 stands for none."""
    return min(filter(None, times), default=0)


def union(lists: Iterable[Sequence[str]]) -> list[str]:
    return list(dict.fromkeys(chain.from_iterable(lists)))


def _per_minute(hours: Iterable[Sequence[int]]) -> Sequence[int]:
    return list(map(sum, zip(*hours, strict=False)))


Summed = Annotated[_T, _total]
Highest = Annotated[_T, max]
Lowest = Annotated[_T, min]
Earliest = Annotated[_T, earliest]
Joined = Annotated[_T, union]
PerMinute = Annotated[_T, _per_minute]
Kept = Annotated[_T, None]  # The base row's value stays, unless the caller passes one.


@cache
def rules_of(kind: Any) -> Mapping[str, Callable[[Any], Any]]:
    """Return the rule of each field that has one.

    A number without a rule raises TypeError, since it would show only one partition.
    """
    rules = {}
    for name, hint in get_type_hints(kind, include_extras=True).items():
        if hint in _NUMBERS:
            msg = f"{kind.__name__}.{name} must be Summed, Highest, Kept or the like"
            raise TypeError(msg)
        if rule := getattr(hint, "__metadata__", [None])[0]:
            rules[name] = rule
    return rules


def merged[T](base: T, rows: Sequence[Any], **others: Any) -> T:
    """Return ``base`` with the merged fields of the rows, and with ``others``."""
    row: Any = base
    rules = rules_of(row.__class__).items()
    values = {name: rule([getattr(one, name) for one in rows]) for name, rule in rules}
    return cast("T", replace(row, **values, **others))

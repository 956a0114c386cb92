"""The list to which a change returns.

A list puts its own address into the parameter ``back`` of its links and forms, and each
page passes that on. If the user came back to the list without its filter, the next "all
that match" would take every job.
"""

from __future__ import annotations

from collections.abc import Mapping

from felixresp.tools.web.links import Link, Value, link
from felixresp.tools.web.visit import Visit, read_values

_LABELS = {"dead": "Dead letters", "jobs": "Jobs", "keys": "Keys", "workers": "Workers"}


def back_value(route: str, query: Mapping[str, Value | None]) -> str:
    return link("", route, query).removeprefix("/")


def given_back(visit: Visit) -> str:
    """Return the parameter in full: cut short, it could lack a filter."""
    return visit.values.get("back", ("",))[-1]


def way_back(visit: Visit, route: str, query: Mapping[str, Value | None]) -> Link:
    """Return the list that the request came from, or else the given one."""
    origin, _, pairs = given_back(visit).partition("?")
    if origin not in _LABELS:
        return Link(_LABELS[route], route, query)
    # Links keep an empty name, as for "no task", only if it is bytes.
    values = {name: texts[-1] or b"" for name, texts in read_values(pairs).items()}
    return Link(_LABELS[origin], origin, values)

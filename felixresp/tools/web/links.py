"""Encode names and build the dashboard's URLs.

Keys, groups and workers can be any bytes, but forms change line endings and browsers
change invalid UTF-8. So names in URLs and hidden fields are ASCII, with ``~2f`` for an
escaped byte.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple
from urllib.parse import quote_from_bytes, unquote_to_bytes, urlencode

_PLAIN = ":/@,"  # Left unescaped, like letters, digits and "_.-".

Value = bytes | str | int | list[bytes]


class Link(NamedTuple):
    label: str
    route: str
    query: Mapping[str, Value | None]


def name_in_url(name: bytes) -> str:
    """Encode a name. Typed text is not a name, and is sent unchanged."""
    quoted = quote_from_bytes(name, safe=_PLAIN).replace("~", "%7E")
    return quoted.replace("%", "~")


def name_from_url(text: str) -> bytes:
    return unquote_to_bytes(text.replace("%", "%25").replace("~", "%"))


def in_url(values: Mapping[str, Value | None]) -> Sequence[tuple[str, str]]:
    """Return the pairs of a query or of hidden form fields. Bytes are encoded as names.
    None and empty strings are omitted; an empty name is kept. A list gives a pair for
    each item."""
    return [
        (name, name_in_url(value) if isinstance(value, bytes) else str(value))
        for name, given in values.items()
        for value in (given if isinstance(given, list) else [given])
        if value is not None and value != ""
    ]


def link(root: str, route: str, values: Mapping[str, Value | None]) -> str:
    query = urlencode(in_url(values), safe=_PLAIN)
    return f"{root}/{route}{'?' if query else ''}{query}"


def tab_link(
    root: str,
    key: bytes,
    group: bytes | None,
    state: str,
    **filters: Value | None,
) -> str:
    """Link to a queue's tab, with the filters ``q``, ``task`` and ``job_key``."""
    names = {"key": key, "group": group}
    if state == "keys":
        return link(root, "keys", {**names, "job_key": filters.get("job_key")})
    if state == "dead":
        return link(root, "dead", {**names, "text": filters.pop("q", None), **filters})
    return link(root, "jobs", {**names, "state": state, **filters})

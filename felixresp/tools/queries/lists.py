"""Read the elements at both ends of a list: frameworks take from either."""

from __future__ import annotations

from dataclasses import dataclass

from felixresp.client.round_trips import RoundTrips, ask
from felixresp.tools.queries.text_replies import as_bytes

_PER_END = 10
_BYTES_MAX = 4 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class Element:
    index: int  # As for LINDEX: negative from the right end.
    value: bytes


def read_ends(key: bytes, length: int) -> RoundTrips[list[Element]]:
    """Read the first and last elements of a list.

    They may be large, so this reads one at a time, from the outside in.
    """
    indexes = [index for at in range(_PER_END) for index in (at, -at - 1)]
    found: list[Element] = []
    for index in indexes[:length]:
        (value,) = yield from ask(("LINDEX", key, index))
        if value is not None:
            found.append(Element(index, as_bytes(value)))
        if sum(len(element.value) for element in found) > _BYTES_MAX:
            break
    return sorted(found, key=lambda element: (element.index < 0, element.index))

"""Page through one consumer's pending IDs, at a cost that does not grow with the PEL.

Mostly a short scan of the group's order finds them. A consumer whose entries lie far
apart gets an order of its own, so deliveries pay for that only where it is read.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from typing import Final

from felixresp.engine.groups.consumers.handouts import Consumer
from felixresp.engine.groups.group import Group
from felixresp.engine.ids import EntryID

_SKIPPED_MAX: Final = 500  # Of other IDs, in one scan of the group's order.
_STALE_MAX: Final = 32  # In a row. Deleting them moves the rest of the list.


def held_from(group: Group, consumer: Consumer, start: EntryID) -> Iterator[EntryID]:
    """Like Group.held_by(), from ``start`` on. The PEL must not change meanwhile."""
    if not consumer.pending:
        return
    if consumer.order is None:
        skips_left = min(consumer.pending, _SKIPPED_MAX)
        for id_ in group.indexed_from(start):
            if _holds(group, consumer, id_):
                yield id_
            elif skips_left:
                skips_left -= 1
            else:
                consumer.order, start = group.held_by(consumer), id_
                break
    if consumer.order is not None:
        yield from _in_own_order(group, consumer, consumer.order, start)


def _in_own_order(
    group: Group, consumer: Consumer, order: list[EntryID], start: EntryID
) -> Iterator[EntryID]:
    at = bisect_left(order, start)
    while at < len(order):
        end = at
        while end < len(order) and not _holds(group, consumer, order[end]):
            end += 1
        if end - at > _STALE_MAX:
            del order[at:end]
            end = at
        if end < len(order):
            yield order[end]
        at = end + 1


def _holds(group: Group, consumer: Consumer, id_: EntryID) -> bool:
    handout = group.pending.get(id_)
    return handout is not None and handout.consumer is consumer

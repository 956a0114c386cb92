"""The group that a request names, in all streams of its queue."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from felixresp.tools.queries.details import Description
from felixresp.tools.queries.overview import Group
from felixresp.tools.queries.queues import find_queue, keys_with
from felixresp.tools.queries.queues.groups import as_description, describe_each
from felixresp.tools.web.backend import NotAllowed
from felixresp.tools.web.visit import Visit


@dataclass(frozen=True, slots=True)
class Target:
    keys: Sequence[bytes]
    group: bytes
    groups: Sequence[Group] = ()  # The queue's, as far as they are known.

    @classmethod
    async def find(cls, visit: Visit) -> Target:
        """Without a group in the request, take the one with most dead letters. A user
        who may not run XOVERVIEW gets the stream that has the queue's name."""
        key, group = visit.name("key"), visit.name("group")
        try:
            queue, _ = await visit.session.server.run(find_queue(key))
        except NotAllowed:
            queue = None
        if queue is None:
            return cls([key], group)
        if "group" not in visit.values and queue.groups:
            group = max(queue.groups, key=lambda one: one.dead_letters).name
        return cls(keys_with(queue, group), group, queue.groups)

    async def describe(self, visit: Visit) -> Description:
        trips = describe_each(self.keys, self.group)
        return as_description(await visit.session.server.run(trips))

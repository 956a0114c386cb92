"""A requested change (retry, discard, pause ...), from confirmation to command."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from felixresp.client.errors import ReplyError
from felixresp.engine.partitions import queue_of
from felixresp.job_format import GROUP
from felixresp.tools.display.escaping import printable
from felixresp.tools.queries.finding import ENTRY_ID, AmbiguousID, is_entry_id
from felixresp.tools.queries.queues.letter_change import LetterChange, find_letters
from felixresp.tools.queries.queues.letters import reads_entries
from felixresp.tools.queries.queues.lookup import QueueGroup
from felixresp.tools.queries.queues.restart import Restart
from felixresp.tools.web.dead_letters.letter_filter import (
    LetterFilter,
    has_unusable_filter,
)
from felixresp.tools.web.dead_letters.search import letter_group
from felixresp.tools.web.links import Value
from felixresp.tools.web.visit import Message, Visit


@dataclass(frozen=True, slots=True)
class Action:
    """A kind of change and its wording: “Retry 3 dead letters?”, “3 discarded.”"""

    verb: str
    done: str
    permission: str  # As in ``allowed`` of XGROUP DESCRIBE.
    route: str  # The page that shows the result.
    is_destructive: bool = False  # Gets a red button.


_SEARCH_S = 60  # The search for children reads the entries, perhaps from disk.
_UNCHANGED = "Nothing was changed"
ACTIONS: Mapping[str, Action] = {
    "redrive": Action("Retry", "queued for retry", "redrive", "dead"),
    "discard": Action("Discard", "discarded", "discard", "dead", is_destructive=True),
    "pause": Action("Pause", "paused", "pause", "queue"),
    "resume": Action("Resume", "resumed", "pause", "queue"),
}


@dataclass(frozen=True, slots=True)
class Plan:
    """A change to the jobs in ``ids``, or else to the ``count`` that match a filter.
    ``ids`` are the keys of streams, each with an entry ID."""

    do: str
    key: bytes
    keys: Sequence[bytes]
    group: bytes
    ids: Sequence[tuple[bytes, bytes]]
    filters: LetterFilter
    count: int = 0
    include_orphans: bool = False
    from_start: bool = False

    @classmethod
    async def read(cls, visit: Visit, now: int) -> Plan | Message:
        """Read the plan from a request. Raises ValueError if it is malformed."""
        do = visit.text("do")
        if do not in ACTIONS:
            raise ValueError(do)
        named = visit.names("id") if visit.text("which") != "match" else ()
        if not all(id_.strip() for id_ in named):
            return Message(400, _UNCHANGED, "A job's ID is empty.")
        if not named and has_unusable_filter(visit):
            text = "A filter is empty or not valid. Select the dead letters again."
            return Message(400, _UNCHANGED, text)
        # Named jobs can be changed while another shard is down.
        queue = await (visit.queue(ReplyError) if named else letter_group(visit))
        if named and "group" not in visit.values and len(queue.group_names) > 1:
            return Message(400, _UNCHANGED, "The queue has several groups: name one.")
        ids = []
        for id_ in named:
            place = await _place_of(visit, queue, id_)
            if isinstance(place, Message):
                return place
            if place not in ids:
                ids.append(place)
        keys = list(dict(ids)) or queue.group_keys
        filters, count = LetterFilter.read(visit, now), visit.number("count")
        orphans, from_start = bool(visit.text("orphans")), bool(visit.text("restart"))
        if from_start and (do, queue.group) != ("redrive", GROUP.encode()):
            raise ValueError(do)
        return cls(
            do, queue.key, keys, queue.group, ids, filters, count, orphans, from_start
        )

    @property
    def action(self) -> Action:
        return ACTIONS[self.do]

    @property
    def is_for_letters(self) -> bool:
        return self.action.route == "dead"

    @property
    def amount(self) -> int:
        return len(self.ids) or self.count

    @property
    def named_ids(self) -> Sequence[bytes]:
        """The IDs as a form has them: ``ID@KEY`` for that of a partition."""
        return [id_ if key == self.key else id_ + b"@" + key for key, id_ in self.ids]

    async def select(self, visit: Visit) -> LetterChange:
        """Select the dead letters. A search of the entries is too slow to repeat, so it
        keeps the count that its list has shown."""
        change = LetterChange(
            self.do,
            self.group,
            include_orphans=self.include_orphans or bool(self.ids),
            restart=Restart() if self.from_start else None,
        )
        run, filters = visit.session.server.run, self.filters.arguments()
        if self.ids:
            for key, id_ in self.ids:
                change.add_ids(key, [id_])
        elif self.count and reads_entries(filters):
            await run(change.expect_matches(self.keys, filters, self.count), _SEARCH_S)
        else:
            await run(change.count_matches(self.keys, filters), _SEARCH_S)
        return change

    def values(self) -> Mapping[str, Value | None]:
        """Return the query values that show the confirmation again."""
        values = {"do": self.do, **self.route_values(), **self.filters.fixed_values()}
        return {**values, **self.options()}

    def options(self) -> Mapping[str, Value | None]:
        """Return the query values for workflows."""
        given = {"orphans": self.include_orphans, "restart": self.from_start}
        return {name: 1 for name, is_set in given.items() if is_set}

    def route_values(self) -> Mapping[str, Value | None]:
        """Return the query values of the result page."""
        values: dict[str, Value | None] = {"key": self.key, "group": self.group}
        if self.ids:
            values |= self.filters.values()
        return values


async def _place_of(
    visit: Visit, queue: QueueGroup, named: bytes
) -> tuple[bytes, bytes] | Message:
    """Return the key and the entry ID for an ID of any kind. Raises ValueError for a
    stream that the confirmation would not name."""
    id_, _, key = named.partition(b"@")
    if key and is_entry_id(id_):
        if queue_of(key) != queue.key:
            raise ValueError(key)
        return key, id_
    # If it has left the queue's own stream, no partition's job may stand in for it.
    if ENTRY_ID.fullmatch(named) and queue.key in queue.group_keys:
        return queue.key, named
    try:
        trips = find_letters(queue.group_keys, queue.group, named)
        found = await visit.session.server.run(trips)
    except AmbiguousID as error:
        text = "Several partitions have this ID. Name one in place of the queue:"
        keys = ", ".join(printable(job.key) for job in error.jobs)
        return Message(409, _UNCHANGED, text, keys)
    if not found:
        return Message(404, _UNCHANGED, f"There is no dead letter {printable(named)}.")
    return found[0].stream, found[0].id

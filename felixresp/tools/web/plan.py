"""A requested change (retry, discard, pause ...), from confirmation to command."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from felixresp.engine.partitions import queue_of
from felixresp.tools.queries.connection import Arg
from felixresp.tools.queries.queues.letters import reads_entries
from felixresp.tools.web.dead_letters.letter_filter import LetterFilter
from felixresp.tools.web.links import Value
from felixresp.tools.web.visit import Visit


@dataclass(frozen=True, slots=True)
class Action:
    """A kind of change and its wording: “Retry 3 dead letters?”, “3 discarded.”"""

    verb: str
    done: str
    permission: str  # As in ``allowed`` of XGROUP DESCRIBE.
    route: str  # The page that shows the result.
    is_destructive: bool = False  # Gets a red button.


ACTIONS: Mapping[str, Action] = {
    "redrive": Action("Retry", "queued for retry", "redrive", "dead"),
    "discard": Action("Discard", "discarded", "discard", "dead", is_destructive=True),
    "pause": Action("Pause", "paused", "pause", "queue"),
    "resume": Action("Resume", "resumed", "pause", "queue"),
}


@dataclass(frozen=True, slots=True)
class Plan:
    """A change to the jobs in ``ids``, or else to the ``count`` that match a filter.
    An ID is that of the stream ``key``, unless it names a partition: ``ID@KEY``."""

    do: str
    key: bytes
    keys: Sequence[bytes]
    group: bytes
    ids: Sequence[bytes]
    filters: LetterFilter
    count: int = 0

    @classmethod
    async def read(cls, visit: Visit, now: int) -> Plan:
        """Read the plan from a request. Raises ValueError if it is malformed."""
        do = visit.text("do")
        if do not in ACTIONS:
            raise ValueError(do)
        ids = visit.names("id") if visit.text("which") != "match" else ()
        key = visit.name("key")
        queue = await visit.queue(or_own_stream=True)
        keys = list(_by_stream(key, ids)) or queue.group_keys
        filters = LetterFilter.read(visit, now)
        return cls(do, key, keys, queue.group, ids, filters, visit.number("count"))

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
    def may_grow(self) -> bool:
        """Whether to recount the matches before the change. A search of the entries is
        too slow to repeat, and relies on LIMIT alone."""
        return (
            self.is_for_letters
            and not self.ids
            and not reads_entries(self.filters.arguments())
        )

    def command(self, key: bytes, limit: int) -> Sequence[Arg]:
        """Build the command for one of the target's streams. With a filter, it changes
        at most ``limit`` jobs."""
        target = key, self.group
        if not self.is_for_letters:
            return "XGROUP", self.do.upper(), *target
        which: Sequence[Arg] = _by_stream(self.key, self.ids).get(key, ())
        if not self.ids:
            if limit < 1:  # LIMIT 0 would mean all.
                raise ValueError(limit)
            which = "ALL", *self.filters.arguments(), "LIMIT", limit
        return "XDLQ", self.do.upper(), *target, *which

    async def count_matches(self, visit: Visit) -> int:
        start = "XDLQ", self.do.upper()
        which = self.group, "ALL", *self.filters.arguments(), "DRYRUN"
        return sum([await visit.ask(*start, key, *which) for key in self.keys])

    def values(self) -> Mapping[str, Value | None]:
        """Return the query values that show the confirmation again."""
        return {"do": self.do, **self.route_values(), **self.filters.fixed_values()}

    def route_values(self) -> Mapping[str, Value | None]:
        """Return the query values of the result page."""
        values: dict[str, Value | None] = {"key": self.key, "group": self.group}
        if self.ids:
            values |= self.filters.values()
        return values


def _by_stream(name: bytes, ids: Sequence[bytes]) -> Mapping[bytes, Sequence[bytes]]:
    """Raises ValueError for a stream that the confirmation would not name."""
    found: dict[bytes, list[bytes]] = {}
    for each in ids:
        id_, _, key = each.partition(b"@")
        if key and queue_of(key) != name:
            raise ValueError(key)
        found.setdefault(key or name, []).append(id_)
    return found

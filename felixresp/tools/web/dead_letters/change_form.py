"""The form that selects dead letters for a retry or a discard."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from felixresp.client.step_format import RUN_ORPHAN
from felixresp.job_format import GROUP, queue_of
from felixresp.text.escaping import printable
from felixresp.tools.queries.bulk.action import Action
from felixresp.tools.queries.bulk.dead_letters import LetterSelection
from felixresp.tools.queries.bulk.filter import Filter
from felixresp.tools.queries.finding import ENTRY_ID, AmbiguousID, is_entry_id
from felixresp.tools.queries.queues.letter_lookup import find_letters
from felixresp.tools.queries.queues.lookup import QueueGroup
from felixresp.tools.queries.queues.restart import Restart
from felixresp.tools.web.backend import Backend, NotAllowed
from felixresp.tools.web.dead_letters.filter_form import (
    form_values,
    has_unusable_filter,
    link_values,
    read_filter,
)
from felixresp.tools.web.dead_letters.search import letter_group
from felixresp.tools.web.links import Link, Value
from felixresp.tools.web.visit import Flash, Message, Redirect, Visit
from felixresp.tools.web.way_back import back_value, way_back

_SEARCH_S = 60  # The search for children reads the entries, perhaps from disk.
_UNCHANGED = "Nothing was changed"
_CHANGES = {"redrive": "retry", "discard": "discard"}


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeForm:
    """Names the jobs in ``ids``, or else the ``count`` that match the filter. ``ids``
    are the keys of streams, each with an entry ID."""

    do: str
    queue: QueueGroup
    ids: Sequence[tuple[bytes, bytes]]
    filter: Filter
    count: int
    include_orphans: bool
    from_start: bool
    back: Link  # The list that shows the result.

    @classmethod
    async def read(cls, visit: Visit, now: int, until_ms: int) -> ChangeForm | Message:
        """Raises ValueError if the request is malformed."""
        do = visit.text("do")
        if do not in _CHANGES:
            raise ValueError(do)

        named = visit.names("id") if visit.text("which") != "match" else ()
        if not all(id_.strip() for id_ in named):
            return Message(400, _UNCHANGED, "A job's ID is empty.")
        if not named and has_unusable_filter(visit):
            text = "A filter is empty or not valid. Select the dead letters again."
            return Message(400, _UNCHANGED, text)

        queue = await (visit.queue(NotAllowed) if named else letter_group(visit))
        if named and "group" not in visit.values and len(queue.group_names) > 1:
            return Message(400, _UNCHANGED, "The queue has several groups: name one.")

        ids = []
        for id_ in named:
            place = await _place_of(visit, queue, id_)
            if isinstance(place, Message):
                return place
            if place not in ids:
                ids.append(place)

        from_start = bool(visit.text("restart"))
        if from_start and (do, queue.group) != ("redrive", GROUP.encode()):
            raise ValueError(do)

        names = {"key": queue.key, "group": queue.group}
        return cls(
            do=do,
            queue=queue,
            ids=ids,
            filter=read_filter(visit, now).before(until_ms),
            count=visit.number("count"),
            include_orphans=bool(visit.text("orphans")),
            from_start=from_start,
            back=way_back(visit, "dead", names | link_values(visit)),
        )

    @property
    def keys(self) -> Sequence[bytes]:
        return list(dict(self.ids)) or self.queue.group_keys

    @property
    def named_ids(self) -> list[bytes]:
        """The IDs as a form has them: ``ID@KEY`` for that of a partition."""
        own_key = self.queue.key
        return [id_ if key == own_key else id_ + b"@" + key for key, id_ in self.ids]

    def values(self) -> Mapping[str, Value | None]:
        """Return the form's values, without the IDs and the count."""
        return {
            "do": self.do,
            "key": self.queue.key,
            "group": self.queue.group,
            **form_values(self.filter),
            "orphans": 1 if self.include_orphans else None,
            "restart": 1 if self.from_start else None,
            "back": back_value(self.back.route, self.back.query),
        }

    def redirect(self, note: Flash) -> Redirect:
        return Redirect(self.back.route, self.back.query, note)

    async def select(self, server: Backend) -> Action:
        """Select the dead letters. A search of the entries is too slow to repeat, so it
        keeps the count that its list has shown."""
        change, group = _CHANGES[self.do], self.queue.group
        selection = LetterSelection(
            change,
            group,
            Filter() if self.ids else self.filter,
            include_orphans=self.include_orphans,
        )
        restart = Restart() if self.from_start else None
        override = RUN_ORPHAN if self.include_orphans else ""
        action = Action(change, selection, restart, override)

        if self.ids:
            wanted = selection.orphans.filter(self.ids, lambda place: place)
            for key, id_ in await server.run(wanted):
                selection.add(key, "dead", [id_])
        else:
            known = self.count if self.filter.reads_entries else 0
            trips = selection.select_matches(
                self.keys, by_id=action.needs_ids, known_count=known
            )
            await server.run(trips, _SEARCH_S)
        return action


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

    # A plain entry ID means the queue's own stream. If the job has left that stream, a
    # partition's job with the same ID must not be changed instead.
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

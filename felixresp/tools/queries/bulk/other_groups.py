"""Count what a cancel takes from the other groups of a queue.

A cancel deletes entries from the stream, so each group loses those that it still needs.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence

from felixresp.client.errors import ReplyError, lacks_permission
from felixresp.client.reply_maps import named
from felixresp.client.round_trips import RoundTrips, ask
from felixresp.diagnosis.overview import Stream
from felixresp.engine.ids import MAX_ID, EntryID, parse_id
from felixresp.tools.queries.bulk.filter import Filter
from felixresp.tools.queries.bulk.scan_page import scan_page
from felixresp.tools.queries.bulk.survey import Batch, Selection
from felixresp.tools.queries.jobs import Job
from felixresp.tools.queries.queues.lookup import QueueGroup
from felixresp.tools.queries.text_replies import as_bytes

# For each group that loses jobs, the numbers of "unfinished" and "dead" ones. Jobs are
# "unchecked" if the user may not look at the group.
Losses = Mapping[bytes, Mapping[str, int]]

_NEEDED_STATES = "waiting", "running", "retrying", "suspended", "dead"


class OtherGroups:
    """The selected jobs that other groups still need. Run each of ``steps()``."""

    def __init__(self, streams: Sequence[Stream], selection: Selection) -> None:
        self.losses = defaultdict[bytes, Counter[str]](Counter)
        self._streams = {stream.key: stream for stream in streams}
        self._selection = selection
        self._groups_by_key: dict[bytes, list[bytes]] = {}
        # For each key, group and state, the lowest ID that its next job may have.
        self._next_ids = defaultdict[tuple[bytes, bytes, str], EntryID](int)

    @classmethod
    def of_job(cls, queue: QueueGroup, job: Job) -> OtherGroups:
        return cls(queue.streams, Selection.of(queue.group, job.state, [job]))

    def steps(self) -> Iterator[RoundTrips[None]]:
        for batch in self._selection.peek_batches():
            if batch.key not in self._groups_by_key:
                yield self._find_groups(self._streams[batch.key])
            for group in self._groups_by_key[batch.key]:
                yield self._count_losses(batch, group)

    def _find_groups(self, stream: Stream) -> RoundTrips[None]:
        # XOVERVIEW lists only some groups if there are many, and none that the user's
        # ACL rules hide.
        names = [group.name for group in stream.groups]
        try:
            (rows,) = yield from ask(("XINFO", "GROUPS", stream.key))
            names = [named(row)["name"] for row in as_bytes(rows)]
        except ReplyError as error:
            if len(names) < stream.group_count or not lacks_permission(error):
                raise

        own = self._selection.group
        self._groups_by_key[stream.key] = [name for name in names if name != own]

    def _count_losses(self, batch: Batch, group: bytes) -> RoundTrips[None]:
        # Each group gets a scheduled job when it is due, so none has finished it.
        if batch.state == "scheduled":
            self.losses[group]["unfinished"] += len(batch.ids)
            return

        ids = sorted(map(parse_id, batch.ids))
        for state in _NEEDED_STATES:
            try:
                count = yield from self._count_in_state(batch.key, group, state, ids)
            except ReplyError as error:
                if not lacks_permission(error):
                    raise
                self.losses[group]["unchecked"] += len(ids)
                return
            if count:
                self.losses[group]["dead" if state == "dead" else "unfinished"] += count

    def _count_in_state(
        self, key: bytes, group: bytes, state: str, ids: Sequence[EntryID]
    ) -> RoundTrips[int]:
        """Count the IDs that the group has in this state. The IDs must ascend, also
        from one call to the next.

        A scan's cursor is an entry ID in hexadecimal. Each page starts at a selected
        job, so the work depends on the selection, and not on the group's backlog.
        """
        scan, count = (key, group, state), 0
        while remaining := [id_ for id_ in ids if id_ >= self._next_ids[scan]]:
            start, options = f"{remaining[0]:x}", Selection.options
            cursor, rows = yield from scan_page(*scan, start, Filter(), *options)
            found = set(map(parse_id, rows))
            count += len(found.intersection(remaining))

            # Jobs beyond these IDs may be in the next batch, so they are read again.
            beyond = [id_ for id_ in found if id_ > ids[-1]]
            self._next_ids[scan] = min(beyond, default=int(cursor, 16) or MAX_ID + 1)
        return count

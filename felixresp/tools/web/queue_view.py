"""The queue that a request names: its jobs by state, and what the user may do."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from felixresp.client.reply_maps import named, read_map
from felixresp.job_format import CELERY, library_of
from felixresp.text.escaping import printable
from felixresp.tools.queries.details import Description
from felixresp.tools.queries.finding import AmbiguousID, find_job
from felixresp.tools.queries.jobs import SUCCEEDED, Job
from felixresp.tools.queries.queues import ask_each
from felixresp.tools.queries.queues.lookup import QueueGroup
from felixresp.tools.queries.text_replies import as_text
from felixresp.tools.web.visit import Message, Visit

# What is offered for a stream without groups: the server tells a user's permissions
# only for a group.
_WITHOUT_GROUP = "run", "cancel", "enqueue", "runmany", "cancelmany"


@dataclass(frozen=True, slots=True)
class QueueView:
    """What the pages on jobs show of a queue, and what the user may do in it."""

    key: bytes  # The queue's name.
    keys: Sequence[bytes]  # The keys of its streams.
    name: bytes | None  # The group's name; None for a stream without groups.
    # The number of jobs in each state, in the order of a job's life. Succeeded is there
    # only if the queue has a history that the user may read.
    counts: Mapping[str, int]
    allowed: Sequence[str]
    now: int
    found: QueueGroup
    described: Mapping[bytes, Description]  # By stream; empty without a group.

    @property
    def group(self) -> bytes:
        return self.name or b""

    @property
    def is_of_celery(self) -> bool:
        for one in self.described.values():
            settings = {name: as_text(value) for name, value in one.settings.items()}
            if library_of(as_text(self.group), settings) == CELERY:
                return True
        return False

    @property
    def has_keys(self) -> bool:
        """Tell whether the group has ordering keys. This goes by the settings, since
        XOVERVIEW may have left the group out."""
        settings = (one.settings for one in self.described.values())
        return any(
            one.get("key-field") and one.get("mode") != b"redis" for one in settings
        )

    @property
    def values(self) -> Mapping[str, bytes | None]:
        """The query values that name the queue."""
        return {"key": self.key, "group": self.name}


async def view_queue(visit: Visit) -> QueueView:
    """Count the jobs of the request's queue. Raises ReplyError if it is missing."""
    found = await visit.queue()
    return await count_jobs(visit, found, found.group if found.group_names else None)


async def count_jobs(visit: Visit, found: QueueGroup, name: bytes | None) -> QueueView:
    """Count the jobs of the group ``name``. Raises ReplyError if it is missing."""
    keys = () if name is None else found.group_keys
    replies = await visit.session.server.run(
        ask_each(keys, lambda key: ("XGROUP", "DESCRIBE", key, found.group))
    )
    described = {key: read_map(Description, reply) for key, reply in replies.items()}

    groups = described.values()
    unread = sum(one.length for one in found.streams if one.key not in described)
    counts = {
        "scheduled": sum(stream.scheduled for stream in found.streams),
        "waiting": sum(group.lag for group in groups) + unread,
    }

    allowed = [*_WITHOUT_GROUP] if name is None else []
    for group in groups:
        allowed += *group.allowed_on_jobs, *group.allowed_on_many_jobs

    if groups:
        counts |= {
            "running": sum(group.claimed for group in groups),
            "suspended": sum(group.suspended for group in groups),
            "retrying": sum(group.delayed for group in groups),
            "dead": sum(group.dead_letters for group in groups),
        }
        lengths = [named(reply).get("history-length") for reply in replies.values()]
        if None not in lengths:
            counts[SUCCEEDED] = sum(filter(None, lengths))

    return QueueView(
        found.key, found.keys, name, counts, allowed, found.now, found, described
    )


async def named_job(visit: Visit, queue: QueueView) -> Job | Message | None:
    """Return the job that the request names, in whichever of the queue's streams."""
    try:
        trips = find_job(queue.keys, queue.group, visit.name("id"))
        return await visit.session.server.run(trips)
    except AmbiguousID as error:
        return ambiguous(error)


def ambiguous(error: AmbiguousID) -> Message:
    text = "Name one of them in place of the queue:"
    keys = ", ".join(printable(job.key) for job in error.jobs)
    return Message(409, "Several partitions have a job with this ID", text, keys)

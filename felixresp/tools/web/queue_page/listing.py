"""The list under a queue's tabs, and what stands in for one that is refused."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from felixresp.tools.queries.queues.reasons import count_retries, retry_sample
from felixresp.tools.queries.queues.schedules import read_schedules
from felixresp.tools.web.links import Value
from felixresp.tools.web.queue_view import QueueView
from felixresp.tools.web.visit import Visit

# A page counts up to COUNTED_MAX jobs by task and reason. With more jobs it counts only
# a sample, unless the user asks for all, so that a long queue does not slow it down.
COUNTED_MAX = 20_000
_REASONS = 10


@dataclass(frozen=True, slots=True)
class Listing:
    template: str
    state: str  # Empty for a search of all states.
    context: Mapping[str, object]
    # The filters (text, task and key) that the links to other tabs keep.
    kept: Mapping[str, Value | None] = field(default_factory=dict)
    is_busy: bool = False  # A search or a count goes on with the next request.


def is_sampled(queue: QueueView, state: str) -> bool:
    return queue.counts[state] > COUNTED_MAX


async def refused_listing(
    visit: Visit, queue: QueueView, state: str, error: Exception
) -> Listing:
    """Show the retrying and the scheduled jobs as far as other commands tell them."""
    run = visit.session.server.run
    sampled, covered = retry_sample(queue.described)
    context = {
        "error": str(error),
        "retries": (await run(count_retries(sampled, queue.group)))[:_REASONS],
        "retries_covered": covered,
        "timetable": await run(read_schedules(queue.found.queue)),
    }
    return Listing("queue/refused.html", state, context)

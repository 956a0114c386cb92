"""Pause or resume a group."""

from __future__ import annotations

from dataclasses import replace

from felixresp.client.errors import ReplyError
from felixresp.text.escaping import printable
from felixresp.text.formatting import counted, number
from felixresp.tools.queries.queues.groups import describe_group, pause_or_resume
from felixresp.tools.queries.queues.lookup import QueueGroup
from felixresp.tools.web.backend import Unreachable
from felixresp.tools.web.dead_letters.search import letter_group
from felixresp.tools.web.links import Link
from felixresp.tools.web.question import Question, group_row
from felixresp.tools.web.refusals import NO_REPLY, no_change, read_only, refusal
from felixresp.tools.web.visit import Flash, Message, Page, Redirect, Visit

_EFFECTS = {
    "pause": "No jobs are delivered until the group is resumed. Workers can finish the"
    " jobs that are running.",
    "resume": "Delivery resumes at once.",
}
_DONE = {"pause": "paused", "resume": "resumed"}
_ALREADY = {"pause": "is already paused", "resume": "is not paused"}


async def question(visit: Visit) -> Page | Message:
    queue, do = await letter_group(visit), visit.text("do")
    keys = queue.group_keys
    group = await visit.session.server.run(describe_group(keys, queue.group))
    if "pause" not in group.allowed:
        return read_only(visit, "@manage")

    names = {"key": queue.key, "group": queue.group}
    subject = printable(queue.key)
    if len(queue.group_names) > 1:
        subject = f"{printable(queue.group)} on {subject}"
    return Question(
        key=queue.key,
        group=queue.group,
        back=Link("Queue", "queue", names),
        title=f"{do.capitalize()} {subject}?",
        rows=[
            group_row(queue, keys),
            ("Effect", _EFFECTS[do]),
            ("Waiting", counted(group.lag, "job")),
        ],
        route="do",
        hidden=[("do", do), *names.items()],
        button=do.capitalize(),
        command=("XGROUP", do.upper(), keys[0], queue.group),
        has_partitions=len(keys) > 1,
    ).page(queue.now)


async def change(visit: Visit) -> Redirect:
    queue, do = await letter_group(visit), visit.text("do")
    try:
        note = await _apply(visit, queue, do)
    except ReplyError as error:
        note = refusal(f"Nothing was {_DONE[do]}.", visit.session.user, error)
    except Unreachable:
        note = NO_REPLY
    return Redirect("queue", {"key": queue.key, "group": queue.group}, note)


async def _apply(visit: Visit, queue: QueueGroup, do: str) -> Flash:
    keys = queue.group_keys
    errors = await visit.session.server.run(pause_or_resume(do, keys, queue.group))
    if not errors and _was_already(queue, do):
        return no_change(f"The group {_ALREADY[do]}.")
    if not errors:
        return Flash(f"Group {_DONE[do]}.")
    if len(errors) == len(keys):
        raise errors[0]
    share = f"{number(len(keys) - len(errors))} of {number(len(keys))}"
    title = f"{_DONE[do].capitalize()} in only {share} partitions."
    return replace(refusal(title, visit.session.user, errors[0]), is_unchanged=False)


def _was_already(queue: QueueGroup, do: str) -> bool:
    """Whether each partition was as asked before the change."""
    members = queue.queue.members(queue.group).values()
    paused = [one.is_paused for one in members]
    return paused == [do == "pause"] * len(queue.group_keys)

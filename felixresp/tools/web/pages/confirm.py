"""The confirmation page: what will change, how many jobs, and the effect."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from felixresp.client.errors import ReplyError
from felixresp.client.round_trips import Command
from felixresp.clock import seconds
from felixresp.tools.display import redrives
from felixresp.tools.display.escaping import printable
from felixresp.tools.display.formatting import counted
from felixresp.tools.display.matches import Match
from felixresp.tools.queries.details import Description, Letter
from felixresp.tools.queries.queues.groups import describe_group
from felixresp.tools.queries.queues.letter_change import (
    EXAMPLES,
    LetterChange,
    letters_at,
    with_fields,
)
from felixresp.tools.queries.queues.letters import LetterScan
from felixresp.tools.queries.queues.orphans import Orphans
from felixresp.tools.web.backend import Unreachable
from felixresp.tools.web.dead_letters.search import brief
from felixresp.tools.web.plan import Plan
from felixresp.tools.web.visit import Flash, Message, Page, Redirect, Visit

TRIAL = 10  # Size of a trial redrive, to see whether the jobs succeed now.
_SEARCH_S = 10  # For examples. Then the question shows those that it has.
_NO_MATCH = Flash(
    "No dead letters match.",
    "They were already retried or discarded, or their entries were deleted.",
)
_Examples = Sequence[tuple[Letter, Sequence[Match]]]
_Rows = Sequence[tuple[str, str]]


async def question(visit: Visit) -> Page | Redirect | Message:
    now = await visit.now()
    plan = await Plan.read(visit, now)
    if isinstance(plan, Message):
        return plan
    if visit.text("which") == "chosen" and not plan.ids:
        values = {**plan.route_values(), **plan.filters.values()}
        text = "Select some dead letters, or all that match."
        return Redirect("dead", values, Flash("Nothing was selected.", text))
    keys = plan.keys
    group = await visit.session.server.run(describe_group(keys, plan.group))
    if plan.action.permission not in group.allowed:
        user = visit.session.user or "default"
        return Message(
            403, "Read-only access", f"User {user} needs the permission @manage."
        )
    command: Command = "XGROUP", plan.do.upper(), keys[0], plan.group
    examples: _Examples = ()
    notes: _Rows = ()
    orphans = 0
    if plan.is_for_letters:
        plan = replace(plan, filters=plan.filters.fixed(now))
        letters = await plan.select(visit)
        orphans = letters.orphans.count
        if not (letters.count or orphans):
            return Redirect("dead", plan.route_values(), _NO_MATCH)
        plan = replace(plan, count=0 if plan.ids else letters.count)
        is_one_command = not plan.from_start and (plan.ids or letters.is_by_filter)
        command = letters.first_command() if is_one_command else ()
        notes = await _workflow_rows(visit, plan, letters)
        with suppress(ReplyError):  # The user may change them, but not read them.
            examples = await _examples(visit, plan, letters)
    partitions = f", in {counted(len(keys), 'partition')}" if len(keys) > 1 else ""
    context = {
        "plan": plan,
        "title": _title(plan),
        "rows": [
            ("Group", f"{printable(plan.group)} on {printable(plan.key)}{partitions}"),
            *_rows(plan, group, now),
        ],
        "notes": notes,
        "orphans": orphans,
        "trial": TRIAL if plan.do == "redrive" and plan.count > TRIAL else 0,
        "command": command,
        "examples": examples,
    }
    return Page("question.html", context, now)


async def _workflow_rows(visit: Visit, plan: Plan, letters: LetterChange) -> _Rows:
    lines = redrives.left_out(letters.orphans)
    if plan.do == "redrive" and plan.ids:
        named = Orphans(plan.group)
        with suppress(ReplyError, Unreachable):  # The parent's shard may be down.
            await visit.session.server.run(named.find(plan.ids))
        lines = redrives.included(named)
    elif plan.include_orphans:
        lines = [redrives.ALL_INCLUDED]
    rows = [("From the start", redrives.FROM_START)] if plan.from_start else []
    return rows + [("Orphans", line) for line in lines]


async def _examples(visit: Visit, plan: Plan, letters: LetterChange) -> _Examples:
    """Return some of the dead letters, each with where it matches the filter."""
    run = visit.session.server.run
    if plan.ids:
        for key, id_ in plan.ids:
            if letters.lacks_examples:
                letters.add_examples(await run(letters_at([key], plan.group, id_)))
        return [(brief(await run(with_fields(one))), ()) for one in letters.examples]
    scan = LetterScan(letters.filtered_keys, plan.group, plan.filters.arguments())
    until_s = seconds() + _SEARCH_S
    while letters.lacks_examples and not scan.is_done and seconds() < until_s:
        letters.add_examples(await run(scan.step(EXAMPLES)))
    examples = [await run(with_fields(one)) for one in letters.examples]
    return [(brief(one), plan.filters.matches(one)) for one in examples]


def _title(plan: Plan) -> str:
    if plan.is_for_letters:
        if not plan.amount:
            return "Only orphans match"
        how = " from the start" if plan.from_start else ""
        return f"{plan.action.verb} {counted(plan.amount, 'dead letter')}{how}?"
    return f"{plan.action.verb} {printable(plan.group)}?"


def _rows(plan: Plan, group: Description, now: int) -> _Rows:
    if plan.is_for_letters:
        return _letter_rows(plan, group, now)
    effect = "Delivery resumes at once."
    if plan.do == "pause":
        effect = (
            "No jobs are delivered until the group is resumed. Workers can finish the"
            " jobs that are running."
        )
    return [("Effect", effect), ("Waiting", counted(group.lag, "job"))]


def _letter_rows(plan: Plan, group: Description, now: int) -> _Rows:
    which = ", ".join(
        printable(id_.replace(b"@", b" in ", 1)) for id_ in plan.named_ids
    ) or plan.filters.describe(now)
    effect = (
        _redrive_effect(plan, group) if plan.do == "redrive" else _discard_effect(plan)
    )
    if not plan.amount:
        return [("Selection", which)]
    rows = [("Selection", which), ("Effect", effect)]
    if not plan.ids:
        rows.append(("Not affected", "Jobs that fail from now on or do not match"))
    return rows


def _redrive_effect(plan: Plan, group: Description) -> str:
    attempts = int(group.settings.get("max-attempts", 0))
    fresh = f", each with {attempts} fresh attempts" if attempts else ""
    text = f"The jobs are redelivered before new ones of their priority{fresh}."
    if plan.amount == 1:
        text = f"The job is redelivered before new ones of its priority{fresh}."
        text = text.replace(" each", "")
    letters_max = int(group.settings.get("max-dead-letters", 0))
    is_enough = group.dead_letters - plan.amount < letters_max
    resumes = "dead-letters" in group.blocked_by and is_enough
    if resumes and list(plan.keys) == [plan.key]:
        left = counted(group.dead_letters - plan.amount, "dead letter")
        text += (
            f" Delivery to {printable(plan.group)} resumes at once, with {left} left."
        )
    return text


def _discard_effect(plan: Plan) -> str:
    name = printable(plan.group)
    if plan.amount == 1:
        return (
            "The job leaves the dead-letter queue permanently, and is not delivered to"
            f" {name} again."
        )
    return (
        "The jobs leave the dead-letter queue permanently, and are not delivered to"
        f" {name} again."
    )

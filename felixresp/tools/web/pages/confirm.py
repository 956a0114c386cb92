"""The confirmation page: what will change, how many jobs, and the effect."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from felixresp.tools.display.escaping import printable
from felixresp.tools.display.formatting import counted
from felixresp.tools.queries.details import Description
from felixresp.tools.queries.queues.groups import describe_group
from felixresp.tools.web.plan import Plan
from felixresp.tools.web.visit import Flash, Message, Page, Redirect, Visit

TRIAL = 10  # Size of a trial redrive, to see whether the jobs succeed now.
_Rows = Sequence[tuple[str, str]]


async def question(visit: Visit) -> Page | Redirect | Message:
    now = await visit.now()
    plan = await Plan.read(visit, now)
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
    if plan.may_grow:
        filters = plan.filters.fixed(now)
        count = await replace(plan, filters=filters).count_matches(visit)
        plan = replace(plan, filters=filters, count=count)
    if not plan.amount and plan.is_for_letters:
        text = "They were already retried or discarded, or their entries were deleted."
        return Redirect(
            "dead", plan.route_values(), Flash("No dead letters match.", text)
        )
    arguments = plan.command(keys[0], plan.count)
    partitions = f", in {counted(len(keys), 'partition')}" if len(keys) > 1 else ""
    context = {
        "plan": plan,
        "title": _title(plan),
        "rows": [
            ("Group", f"{printable(plan.group)} on {printable(plan.key)}{partitions}"),
            *_rows(plan, group, now),
        ],
        "trial": TRIAL if plan.do == "redrive" and plan.count > TRIAL else 0,
        "command": arguments,
    }
    return Page("question.html", context, now)


def _title(plan: Plan) -> str:
    if plan.is_for_letters:
        return f"{plan.action.verb} {counted(plan.amount, 'dead letter')}?"
    return f"{plan.action.verb} {printable(plan.ids[0] if plan.ids else plan.group)}?"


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
        printable(id_.replace(b"@", b" in ", 1)) for id_ in plan.ids
    ) or plan.filters.describe(now)
    effect = (
        _redrive_effect(plan, group) if plan.do == "redrive" else _discard_effect(plan)
    )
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

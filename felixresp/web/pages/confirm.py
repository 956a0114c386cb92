"""Before something changes: what it is, how many, and what follows."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from felixresp.client.connection import Word
from felixresp.client.details import Description
from felixresp.client.reply_maps import read_map
from felixresp.display.escaping import shown, typed
from felixresp.display.formatting import counted
from felixresp.web.plan import Plan
from felixresp.web.visit import Flash, Message, Page, Redirect, Visit

TRIAL = 10  # So many one may put back first, to see how they fare.
_Rows = Sequence[tuple[str, str]]


async def question(visit: Visit) -> Page | Redirect | Message:
    now = await visit.now()
    plan = Plan.read(visit, now)
    if visit.text("which") == "chosen" and not plan.ids:
        values = {**plan.place(), **plan.wanted.values()}
        text = "Select some dead letters, or all that match."
        return Redirect("dead", values, Flash("Nothing was selected.", text))
    place = plan.key, plan.group
    group = read_map(Description, await visit.ask("XGROUP", "DESCRIBE", *place))
    if plan.deed.right not in group.allowed:
        right = "@consume" if plan.do == "give-up" else "@manage"
        user = visit.session.user or "default"
        return Message(
            403, "Read-only access", f"User {user} needs the permission {right}."
        )
    if plan.may_grow:
        wanted = plan.wanted.fixed(now)
        count = int(await visit.ask(*replace(plan, wanted=wanted).dry_run()))
        plan = replace(plan, wanted=wanted, count=count)
    if not plan.amount and plan.is_for_letters:
        text = "They were already retried or discarded, or their entries were deleted."
        return Redirect("dead", plan.place(), Flash("No dead letters match.", text))
    words = plan.words(visit.session.user, plan.count)
    facts = {
        "plan": plan,
        "title": _title(plan),
        "rows": [
            ("Group", f"{shown(plan.group)} on {shown(plan.key)}"),
            *_rows(plan, group, now),
        ],
        "trial": TRIAL if plan.do == "redrive" and plan.count > TRIAL else 0,
        "by_hand": " ".join(map(_typed, words)),
    }
    return Page("question.html", facts, now)


def _title(plan: Plan) -> str:
    if plan.is_for_letters:
        return f"{plan.deed.ask} {counted(plan.amount, 'dead letter')}?"
    return f"{plan.deed.ask} {shown(plan.ids[0] if plan.ids else plan.group)}?"


def _rows(plan: Plan, group: Description, now: int) -> _Rows:
    if plan.is_for_letters:
        return _letter_rows(plan, group, now)
    if plan.do == "give-up":
        then = (
            "The job moves to the dead-letter queue at once, even if attempts are left."
            " A later ack or nack from its worker is ignored. It can be retried later."
        )
        return [("Selection", shown(plan.ids[0])), ("Effect", then)]
    then = "Delivery resumes at once."
    if plan.do == "pause":
        then = (
            "No jobs are delivered until the group is resumed. Workers can finish the"
            " jobs in progress."
        )
    return [("Effect", then), ("Waiting", counted(group.lag, "job"))]


def _letter_rows(plan: Plan, group: Description, now: int) -> _Rows:
    which = ", ".join(map(shown, plan.ids)) or plan.wanted.told(now)
    then = _put_back(plan, group) if plan.do == "redrive" else _discarded(plan)
    rows = [("Selection", which), ("Effect", then)]
    if not plan.ids:
        rows.append(("Not affected", "Jobs that fail from now on or do not match"))
    return rows


def _put_back(plan: Plan, group: Description) -> str:
    attempts = int(group.settings.get("max-attempts", 0))
    fresh = f", each with {attempts} fresh attempts" if attempts else ""
    told = f"The jobs are redelivered before new ones{fresh}."
    if plan.amount == 1:
        told = f"The job is redelivered before new ones{fresh.replace(' each', '')}."
    if "dead-letters" in group.blocked_by:
        left = counted(group.dead_letters - plan.amount, "dead letter")
        told += f" Delivery to {shown(plan.group)} resumes at once, with {left} left."
    return told


def _discarded(plan: Plan) -> str:
    name = shown(plan.group)
    if plan.amount == 1:
        return (
            "The job leaves the dead-letter queue permanently. Its entry stays in the"
            f" stream, but is not delivered to {name} again."
        )
    return (
        "The jobs leave the dead-letter queue permanently. Their entries stay in the"
        f" stream, but are not delivered to {name} again."
    )


def _typed(word: Word) -> str:
    return typed(word if isinstance(word, bytes) else str(word).encode())

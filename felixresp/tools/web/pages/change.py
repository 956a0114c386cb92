"""Apply a confirmed change, to no more jobs than were confirmed."""

from __future__ import annotations

from felixresp.client.errors import ReplyError
from felixresp.tools.display import redrives
from felixresp.tools.display.formatting import number
from felixresp.tools.queries.queues.groups import pause_or_resume
from felixresp.tools.queries.queues.letter_change import LetterChange
from felixresp.tools.web.backend import NotAllowed, Unreachable
from felixresp.tools.web.plan import Plan
from felixresp.tools.web.visit import Flash, Message, Redirect, Visit

_TIMEOUT_S = 600  # A million dead letters take minutes.
NO_REPLY = Flash(
    "The server did not reply.",
    "The outcome is unknown: check before you try again.",
    is_bad=True,
)


async def change(visit: Visit) -> Redirect | Message:
    plan = await Plan.read(visit, await visit.now())
    if isinstance(plan, Message):
        return plan
    try:
        if plan.is_for_letters:
            return await _change_letters(visit, plan)
        note = await _pause_or_resume(visit, plan)
    except ReplyError as error:
        note = refusal(f"Nothing was {plan.action.done}.", visit.session.user, error)
    except Unreachable:
        note = NO_REPLY
    return Redirect(plan.action.route, plan.route_values(), note)


async def _change_letters(visit: Visit, plan: Plan) -> Redirect:
    if not plan.amount:
        raise ValueError(plan.count)
    letters = await plan.select(visit)
    if letters.count > plan.amount:
        return Redirect("ask", plan.values(), _count_grew(plan, letters.count))
    if not plan.ids:
        letters.count = min(visit.number("limit") or plan.count, plan.count)
    try:
        await visit.session.server.run(letters.run(), _TIMEOUT_S)
        note = _result(plan, letters)
    except ReplyError as error:
        if not letters.done:
            raise
        share = f"{number(letters.done)} of {number(letters.count)}"
        note = refusal(
            f"Only {share} were {plan.action.done}.", visit.session.user, error
        )
    return Redirect("dead", plan.route_values(), note)


async def _pause_or_resume(visit: Visit, plan: Plan) -> Flash:
    trips = pause_or_resume(plan.do, plan.keys, plan.group)
    errors = await visit.session.server.run(trips)
    if not errors:
        return Flash(f"Group {plan.action.done}.")
    if len(errors) == len(plan.keys):
        raise errors[0]
    share = f"{number(len(plan.keys) - len(errors))} of {number(len(plan.keys))}"
    title = f"{plan.action.done.capitalize()} in only {share} partitions."
    return refusal(title, visit.session.user, errors[0])


def _count_grew(plan: Plan, count: int) -> Flash:
    """Explain why the change has to be confirmed again."""
    were, are = number(plan.count), number(count)
    text = f"{were} matched when you confirmed; {are} match now."
    return Flash(f"Nothing was {plan.action.done} yet.", text)


def _result(plan: Plan, letters: LetterChange) -> Flash:
    busy = redrives.not_restarted(letters.restart)
    lines = [*busy, *redrives.left_out(letters.orphans)]
    if letters.gone:
        share = f"{number(letters.gone)} of the {number(letters.count)}"
        were = "were left out or " if letters.orphans.count else ""
        lines.append(f"{share} {were}had already been removed.")
    title = f"{number(letters.done)} {plan.action.done}."
    return Flash(title, " ".join(lines), is_bad=bool(busy))


def refusal(title: str, user: str, error: ReplyError) -> Flash:
    code, text = str(error), ""
    if isinstance(error, NotAllowed):
        text = f"User {user or 'default'} lacks the permission for this."
    elif code.startswith("MISCONF"):
        text = "The server's disk is full. Writes are refused until space is freed."
    return Flash(title, text, code, is_bad=True)

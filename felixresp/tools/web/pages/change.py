"""Apply a confirmed change, to no more jobs than were confirmed."""

from __future__ import annotations

from felixresp.client.errors import ReplyError
from felixresp.tools.display.formatting import number
from felixresp.tools.web.backend import NotAllowed, Unreachable
from felixresp.tools.web.plan import Plan
from felixresp.tools.web.visit import Flash, Redirect, Visit

_TIMEOUT_S = 600  # A million dead letters take minutes.
NO_REPLY = Flash(
    "The server did not reply.",
    "The outcome is unknown: check before you try again.",
    is_bad=True,
)


async def change(visit: Visit) -> Redirect:
    plan = await Plan.read(visit, await visit.now())
    limit = min(visit.number("limit") or plan.count, plan.count)
    back, user = (plan.action.route, plan.route_values()), visit.session.user
    done = streams_done = 0
    if plan.is_for_letters and not plan.ids and limit < 1:
        raise ValueError(limit)
    try:
        if plan.may_grow and (count := await plan.count_matches(visit)) > plan.count:
            return Redirect("ask", plan.values(), _count_grew(plan, count))
        for key in plan.keys:
            command = plan.command(key, limit - done)
            reply = await visit.session.server.ask(*command, timeout_s=_TIMEOUT_S)
            done += reply if isinstance(reply, int) else 0
            streams_done += 1
            if not plan.ids and 0 < limit <= done:
                break
    except ReplyError as error:
        title = f"Nothing was {plan.action.done}."
        if streams_done:
            share = f"{number(streams_done)} of {number(len(plan.keys))}"
            title = f"{plan.action.done.capitalize()} in only {share} partitions."
        return Redirect(*back, refusal(title, user, error))
    except Unreachable:
        return Redirect(*back, NO_REPLY)
    return Redirect(*back, _result(plan, done, limit))


def _count_grew(plan: Plan, count: int) -> Flash:
    """Explain why the change has to be confirmed again."""
    were, are = number(plan.count), number(count)
    text = f"{were} matched when you confirmed; {are} match now."
    return Flash(f"Nothing was {plan.action.done} yet.", text)


def _result(plan: Plan, done: int, limit: int) -> Flash:
    if plan.action.route == "queue":
        return Flash(f"Group {plan.action.done}.")
    requested = len(plan.ids) or limit
    gone = requested - done
    text = (
        f"{number(gone)} of the {number(requested)} had already been removed"
        if gone
        else ""
    )
    return Flash(f"{number(done)} {plan.action.done}.", f"{text}." if text else "")


def refusal(title: str, user: str, error: ReplyError) -> Flash:
    code, text = str(error), ""
    if isinstance(error, NotAllowed):
        text = f"User {user or 'default'} lacks the permission for this."
    elif code.startswith("MISCONF"):
        text = "The server's disk is full. Writes are refused until space is freed."
    return Flash(title, text, code, is_bad=True)

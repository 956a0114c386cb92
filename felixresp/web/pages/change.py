"""Does what a question or a button said, and never more."""

from __future__ import annotations

from felixresp.client.connection import Refused
from felixresp.display.formatting import number
from felixresp.web.backend import Away, NotAllowed
from felixresp.web.plan import Plan
from felixresp.web.visit import GoTo, Note, Visit

_PATIENCE_S = 600  # A million letters take their time.


async def change(visit: Visit) -> GoTo:
    plan = Plan.read(visit, await visit.now())
    limit = min(visit.number("limit") or plan.count, plan.count)
    words = plan.words(visit.session.user, limit)
    back = plan.deed.place, plan.place()
    try:
        if plan.may_grow:
            count = int(await visit.ask(*plan.dry_run()))
            if count > plan.count:
                return GoTo("ask", plan.values(), _more(plan, count))
        reply = await visit.session.server.ask(*words, patience_s=_PATIENCE_S)
    except Refused as error:
        return GoTo(*back, _refusal(plan, visit.session.user, error))
    except Away:
        text = f"It is not known what was {plan.deed.done}: look before you try again."
        return GoTo(*back, Note("No answer from the server.", text, is_bad=True))
    return GoTo(*back, _result(plan, reply, limit))


def _more(plan: Plan, count: int) -> Note:
    """The question is asked again, with the new number."""
    were, are = number(plan.count), number(count)
    text = f"It was {were} when you were asked, now it is {are}."
    return Note(f"Nothing was {plan.deed.done} yet.", text)


def _result(plan: Plan, reply: object, limit: int) -> Note:
    if not isinstance(reply, int):
        return Note(f"It is {plan.deed.done}.")
    said = len(plan.ids) or limit
    gone = said - reply
    text = f"{number(gone)} of the {number(said)} were no longer there" if gone else ""
    return Note(f"{number(reply)} {plan.deed.done}.", f"{text}." if text else "")


def _refusal(plan: Plan, user: str, error: Refused) -> Note:
    code, text = str(error), ""
    if isinstance(error, NotAllowed):
        text = f"User {user or 'default'} has no right to do that."
    elif code.startswith("MISCONF"):
        text = (
            "The disk of the server is full: it takes no changes until there is room."
        )
    return Note(f"Nothing was {plan.deed.done}.", text, code, is_bad=True)

"""A bulk change of jobs or dead letters: its examples, its run and its result."""

from __future__ import annotations

from felixresp.tools.display import bulk, redrives
from felixresp.tools.queries.bulk.action import Action
from felixresp.tools.queries.bulk.survey import Selection
from felixresp.tools.web.backend import REPLY_S, Backend, SignedOut, Unreachable
from felixresp.tools.web.question import Example
from felixresp.tools.web.refusals import advice, error_text
from felixresp.tools.web.visit import Flash


async def read_examples(server: Backend, selection: Selection) -> list[Example]:
    jobs = await server.run(selection.examples())
    return [Example.of(job, selection.filter) for job in jobs]


async def perform(server: Backend, action: Action, timeout_s: float = REPLY_S) -> None:
    for step in action.steps():
        try:
            await server.run(step, timeout_s, is_change=True)
        except (SignedOut, Unreachable) as error:
            action.record_failure(error_text(error))


def result(action: Action, user: str) -> Flash:
    lines = [
        *bulk.remarks(action),
        *redrives.left_out(action.selection.orphans),
        *dict.fromkeys(advice(user, error) for error in action.errors.values()),
        *bulk.failures(action),
    ]
    text = " ".join(filter(None, lines))
    is_bad = not action.is_whole
    is_unchanged = not (action.done or is_bad)
    return Flash(bulk.outcome(action), text, is_bad=is_bad, is_unchanged=is_unchanged)

"""Retry or discard dead letters, and no more than were confirmed.

The form holds the selection, so a question can stay open for any time.
"""

from __future__ import annotations

from contextlib import suppress

from felixresp.client.errors import ReplyError
from felixresp.client.round_trips import Command
from felixresp.text.escaping import printable
from felixresp.text.formatting import counted, number
from felixresp.tools.display import bulk, redrives
from felixresp.tools.queries.bulk.action import Action
from felixresp.tools.queries.bulk.dead_letters import xdlq
from felixresp.tools.queries.bulk.survey import Selection
from felixresp.tools.queries.details import Description
from felixresp.tools.queries.queues.groups import describe_group
from felixresp.tools.queries.queues.letter_lookup import letters_at
from felixresp.tools.web import bulk_change
from felixresp.tools.web.backend import Unreachable
from felixresp.tools.web.dead_letters.change_form import ChangeForm
from felixresp.tools.web.links import Link
from felixresp.tools.web.pages.job_change import success_note
from felixresp.tools.web.question import Question, group_row
from felixresp.tools.web.refusals import UNCHANGED, no_change, read_only, refusal
from felixresp.tools.web.visit import Flash, Message, Page, Redirect, Visit

_TRIAL = 10  # Size of a trial redrive, to see whether the jobs succeed now.
_TIMEOUT_S = 600  # A search in the entries of a million dead letters takes minutes.
_NO_MATCH = no_change(
    "They were already retried or discarded, or their entries were deleted.",
    "No dead letters match.",
)


async def question(visit: Visit) -> Page | Redirect | Message:
    now, server = await visit.now(), visit.session.server
    form = await ChangeForm.read(visit, now, until_ms=now)
    if isinstance(form, Message):
        return form

    if visit.text("which") == "chosen" and not form.ids:
        text = "Select some dead letters, or all that match."
        return form.redirect(no_change(text, "Nothing was selected."))

    group = await server.run(describe_group(form.keys, form.queue.group))
    if form.do not in group.allowed:
        return read_only(visit, "@manage")
    if too_late := await _too_late_note(visit, form):
        return form.redirect(too_late)

    action = await form.select(server)
    selection, count = action.selection, action.selection.count
    if not (count or selection.orphans.count):
        return form.redirect(_NO_MATCH)

    how = " from the start" if form.from_start else ""
    title = f"{bulk.question(action.change, selection)}{how}?"
    orphans_too = {**form.values(), "id": form.named_ids, "orphans": 1}
    with_orphans = Link("Include the orphans…", "ask", orphans_too)
    has_trial = form.do == "redrive" and not form.ids and count > _TRIAL
    return Question(
        key=form.queue.key,
        group=form.queue.group,
        back=form.back,
        title=title if count else "Only orphans match",
        rows=[
            *_rows(form, action, group, now),
            *[("Orphans", line) for line in _orphan_notes(form, selection)],
        ],
        route="do",
        hidden=[
            *form.values().items(),
            ("count", None if form.ids else count),
            *(("id", id_) for id_ in form.named_ids),
        ],
        button=bulk.command(action.change, count) if count else "",
        is_destructive=form.do == "discard" or form.from_start,
        examples=await bulk_change.read_examples(server, selection),
        total=count,
        trial=_TRIAL if has_trial else 0,
        alternative=with_orphans if selection.orphans.count else None,
        command=_equivalent_command(form, selection),
        has_partitions=len(form.keys) > 1,
    ).page(now)


async def _too_late_note(visit: Visit, form: ChangeForm) -> Flash | None:
    """Say when the job succeeded, if the form names a single one."""
    if len(form.ids) != 1:
        return None
    ((key, id_),) = form.ids
    # If the job is still a dead letter, the history need not be searched.
    with suppress(ReplyError):
        if await visit.session.server.run(letters_at([key], form.queue.group, id_)):
            return None
    return await success_note(visit, [key], form.queue.group, id_)


def _rows(
    form: ChangeForm, action: Action, group: Description, now: int
) -> list[tuple[str, str]]:
    rows = [group_row(form.queue, form.keys)]
    if form.ids:
        ids = (printable(id_.replace(b"@", b" in ", 1)) for id_ in form.named_ids)
        rows.append(("Selection", ", ".join(ids)))
    rows += bulk.preview_rows(action, now)

    remaining = group.dead_letters - action.selection.count
    is_enough = remaining < int(group.settings.get("max-dead-letters", 0))
    resumes = "dead-letters" in group.blocked_by and is_enough
    if resumes and list(form.keys) == [form.queue.key]:
        text = f"Resumes at once, with {counted(remaining, 'dead letter')} left."
        rows.append(("Delivery", text))
    return rows


def _orphan_notes(form: ChangeForm, selection: Selection) -> list[str]:
    if form.include_orphans:
        return [redrives.ALL_INCLUDED]
    return redrives.left_out(selection.orphans)


def _equivalent_command(form: ChangeForm, selection: Selection) -> Command:
    """Return the command for the first stream; empty if none does the same."""
    if form.from_start or form.include_orphans or selection.orphans.count:
        return ()
    if form.ids:
        ids = [id_ for key, id_ in form.ids if key == form.keys[0]]
        return xdlq(form.do, form.keys[0], selection.group, *ids)
    # The selection lists IDs because some jobs may be children. A command would not
    # check again whether those are orphans.
    if selection.sample():
        return ()
    key = next(key for key, count in selection.unlisted.items() if count)
    which = "ALL", *selection.filter.options(), "LIMIT", selection.unlisted[key]
    return xdlq(form.do, key, selection.group, *which)


async def change(visit: Visit) -> Redirect | Message:
    now, session = await visit.now(), visit.session
    form = await ChangeForm.read(visit, now, until_ms=now + 1)
    if isinstance(form, Message):
        return form
    if not (form.ids or form.count):
        raise ValueError(form.count)

    try:
        action = await form.select(session.server)
    except (ReplyError, Unreachable) as error:
        return form.redirect(refusal(UNCHANGED, session.user, error))

    selection = action.selection
    if not form.ids:
        if selection.count > form.count:
            were, are = number(form.count), number(selection.count)
            text = f"{were} matched when you confirmed; {are} match now."
            return Redirect("ask", form.values(), no_change(text))
        selection.count = min(visit.number("limit") or form.count, form.count)

    await bulk_change.perform(session.server, action, _TIMEOUT_S)
    note = (
        await _too_late_note(visit, form)
        if action.is_whole and not action.done
        else None
    )
    return form.redirect(note or bulk_change.result(action, session.user))

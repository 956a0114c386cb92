"""The cron schedules of all queues, and "run now": its confirmation, and the change."""

from __future__ import annotations

from felixresp.client.errors import ReplyError
from felixresp.text.escaping import printable
from felixresp.tools.display import reports
from felixresp.tools.queries.reports.cron import CronRow, cron_request, read_cron_page
from felixresp.tools.web.backend import Unreachable
from felixresp.tools.web.refusals import NO_REPLY, no_change, read_only, refusal
from felixresp.tools.web.visit import Flash, Message, Page, Redirect, Visit

ROWS = 50
_REFRESH_S = 5
_UNCHANGED = "Nothing was enqueued."
_DELETED = no_change("The schedule has been deleted.", _UNCHANGED)


async def cron(visit: Visit) -> Page:
    text, start = visit.text("q").strip(), (visit.name("from"), visit.name("name"))
    reply = await visit.ask(*cron_request(start, ROWS, text.encode()))
    page = read_cron_page(reply, ROWS)
    context = {
        "reports": reports,
        "elsewhere": () if page.matching else await visit.elsewhere(),
        "page": page,
        "search": text,
        "is_first": not any(start),
    }
    return Page("reports/cron.html", context, page.now, refresh_s=_REFRESH_S)


async def run_question(visit: Visit) -> Page | Redirect | Message:
    row, now = await _schedule(visit)
    if isinstance(row, Flash):
        return _back(visit, row)
    if "run" not in row.allowed:
        return read_only(visit, "+xcron|run")
    context = {"reports": reports, "row": row, "search": visit.text("q")}
    return Page("reports/cron_question.html", context, now)


async def run_now(visit: Visit) -> Redirect:
    row, _ = await _schedule(visit)
    if isinstance(row, Flash):
        return _back(visit, row)

    try:
        entry_id = await visit.ask("XCRON", "RUN", row.key, row.name)
    except ReplyError as error:
        return _back(visit, refusal(_UNCHANGED, visit.session.user, error))
    except Unreachable:
        return _back(visit, NO_REPLY)

    if entry_id is None:
        return _back(visit, _DELETED)
    return _back(
        visit, Flash("The job was enqueued.", code=printable(row.job_id(entry_id)))
    )


async def _schedule(visit: Visit) -> tuple[CronRow | Flash, int]:
    """The schedule that the request names or why there is none, and the time."""
    wanted = visit.name("key"), visit.name("name")
    page = read_cron_page(await visit.ask(*cron_request(wanted, 1)), 1)
    missing = (
        no_change(reports.shards_down(page.shards_down), _UNCHANGED, is_bad=True)
        if page.shards_down
        else _DELETED
    )
    rows = (row for row in page.schedules if (row.key, row.name) == wanted)
    return next(rows, missing), page.now


def _back(visit: Visit, note: Flash) -> Redirect:
    return Redirect("cron", {"q": visit.text("q")}, note)

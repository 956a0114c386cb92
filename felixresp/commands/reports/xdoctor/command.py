"""XDOCTOR: run the requests of report.py in this server, as the client's user."""

from __future__ import annotations

from functools import partial

from felixresp.commands.args import Args
from felixresp.commands.context import Answer, Context, Unfinished
from felixresp.commands.error_texts import WRONG_TYPE, CommandError
from felixresp.commands.groups.xgroup import xexplain
from felixresp.commands.incremental import Steps, run_incrementally
from felixresp.commands.reports.xdoctor.report import report
from felixresp.commands.reports.xoverview.command import overview_steps
from felixresp.commands.row import Row
from felixresp.engine.errors import WrongType
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Error, Reply

_EXPLAIN_COST = 20


def xdoctor(ctx: Context, args: Args) -> Answer | Unfinished:
    if ctx.unfinished is not None:
        return ctx.unfinished.resume(ctx)
    return run_incrementally(_report_steps(ctx, args.rest()))


def _report_steps(ctx: Context, names: list[bytes]) -> Steps:
    """Drive report(): run each request that it yields, and send it the reply."""
    shard = ctx.client.shard
    is_partial = shard is not None and not shard.has_all_slots and not ctx.client.db
    requests = report(names, is_one_shard=is_partial)

    try:
        request = next(requests)
        while True:
            try:
                reply = yield from _run_request(ctx, request)
            except CommandError as error:
                reply = Error(error.text)
            except WrongType:  # The key was replaced between two steps.
                reply = Error(WRONG_TYPE)
            request = requests.send(encode(reply, ctx.client.resp))
    except StopIteration as end:
        lines: Reply = end.value
        return lines


def _run_request(ctx: Context, request: list[bytes]) -> Steps:
    users = ctx.server.users
    user, name = users.effective_user(ctx.client), request[0].lower()
    if user is None or user.check(users.catalog.commands[name], request) is not None:
        raise CommandError(b"NOPERM XDOCTOR also needs the permission +%b" % name)
    if name == b"xoverview":
        return (yield from overview_steps(ctx, Args(request, 1)))
    reply = ctx.at_once(partial(_explain, ctx, request))
    yield _EXPLAIN_COST
    return reply


def _explain(ctx: Context, request: list[bytes]) -> Reply:
    return xexplain(ctx, Args(request, 1))


ROWS: tuple[Row, ...] = (
    Row("XDOCTOR [key [group]]",
        xdoctor, -1, "readonly @stream @consume", None,
        "stream", "0.8.0", "O(N) where N is the number of streams, groups and lists",
        "Tells a person which queues are stuck, why, and what to do."),
)  # fmt: skip

"""The further filter flags of ``felixresp dead``: reason, cause and time."""

from __future__ import annotations

from argparse import ArgumentParser, ArgumentTypeError, Namespace
from dataclasses import replace
from datetime import UTC, datetime

from felixresp.argument_types import non_blank
from felixresp.cli.jobs import filters as job_filters
from felixresp.cli.jobs.filters import encoded
from felixresp.client.errors import ReplyError
from felixresp.clock import SystemClock
from felixresp.diagnosis.overview import read_overview
from felixresp.text.durations import duration_ms
from felixresp.tools.queries.bulk.filter import Filter
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.overview import NOW


def add_filters(parser: ArgumentParser) -> None:
    group = parser.add_argument_group("filters")
    job_filters.add_filters(group, text_in="a field")
    group.add_argument(
        "--reason",
        type=non_blank,
        metavar="TEXT",
        help="the failure reason starts with TEXT",
    )
    group.add_argument(
        "--reason-is",
        metavar="TEXT",
        help="the failure reason is exactly TEXT; '' matches jobs without a reason",
    )
    group.add_argument(
        "--reason-contains",
        type=non_blank,
        metavar="TEXT",
        help="the failure reason has TEXT anywhere, also in its traceback",
    )
    group.add_argument(
        "--cause",
        choices=["attempts", "consumer"],
        help="why the job was dead-lettered: it used up its attempts, or a consumer"
        " failed it permanently",
    )
    group.add_argument(
        "--since",
        type=_parse_time,
        metavar="WHEN",
        help="dead-lettered since WHEN: an age such as 30s, 15m, 2h or 7d, or a UTC"
        " time such as 2030-01-31T23:59",
    )
    group.add_argument(
        "--until",
        type=_parse_time,
        metavar="WHEN",
        help="dead-lettered before WHEN: an age such as 2h, or a UTC time",
    )


def _parse_time(text: str) -> int:
    """Parse a time as Unix milliseconds, or an age as a negative number."""
    if (age_ms := duration_ms(text)) is not None:
        if not age_ms:  # As a time it would be 1970, and select everything.
            msg = "an age must be at least 1s"
            raise ArgumentTypeError(msg)
        return -age_ms
    try:
        then = datetime.fromisoformat(text)
    except ValueError:
        msg = f"{text!r} is neither an age like 15m nor a time like 2030-01-31T23:59"
        raise ArgumentTypeError(msg) from None
    ms = int((then if then.tzinfo else then.replace(tzinfo=UTC)).timestamp() * 1000)
    return max(ms, 0)  # A time before 1970 would be taken for an age.


def read_filter(server: Client, args: Namespace) -> Filter:
    def absolute(ms: int | None) -> int | None:
        return ms if ms is None or ms >= 0 else server_time(server) + ms

    return replace(
        job_filters.read_filter(args),
        is_for_fields=True,
        reason_prefix=encoded(args.reason),
        reason_is=encoded(args.reason_is),
        reason_contains=encoded(args.reason_contains),
        cause=args.cause,
        since_ms=absolute(args.since),
        until_ms=absolute(args.until),
    )


def server_time(server: Client) -> int:
    """Return the server's time in Unix milliseconds, or ours if a shard is down."""
    try:
        return read_overview(server.ask(*NOW)).now
    except ReplyError:
        return SystemClock().wall_ms()

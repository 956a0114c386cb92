"""The filter flags that the commands on jobs and on dead letters share."""

from __future__ import annotations

import os
from argparse import Namespace, _ActionsContainer

from felixresp.argument_types import non_blank, non_empty_bytes
from felixresp.client.errors import FatalError
from felixresp.tools.display.matches import HOW_STORED
from felixresp.tools.queries.bulk.filter import Filter


def add_filters(
    parser: _ActionsContainer, text_in: str = "a field or in their reason"
) -> None:
    task = parser.add_mutually_exclusive_group()
    task.add_argument(
        "--task", type=non_blank, metavar="NAME", help="only jobs of this task"
    )
    task.add_argument("--no-task", action="store_true", help="only jobs without a task")
    add_key(parser, "only jobs with exactly this key")

    reason = parser.add_mutually_exclusive_group()
    reason.add_argument(
        "--pattern",
        type=non_blank,
        metavar="ID",
        help="only jobs whose reason has this pattern: its ID or its text, as"
        " 'jobs summary' and 'dead list' show them",
    )
    reason.add_argument(
        "--no-reason", action="store_true", help="only jobs that failed without one"
    )

    parser.add_argument(
        "--text",
        type=non_blank,
        help=f"only jobs with this text in {text_in}; case matters",
    )


def add_key(parser: _ActionsContainer, help_: str) -> None:
    """Add ``--key`` as ``args.job_key``, because ``args.key`` is the queue."""
    parser.add_argument(
        "--key", dest="job_key", type=non_empty_bytes, metavar="KEY", help=help_
    )


def read_filter(args: Namespace) -> Filter:
    task = "" if args.no_task else args.task
    pattern = "" if args.no_reason else args.pattern
    text = encoded(args.text)
    return Filter(text, encoded(task), encoded(pattern), key=args.job_key)


def encoded(value: str | None) -> bytes | None:
    return None if value is None else os.fsencode(value)


def refuse_empty_ids(*ids: str | None) -> None:
    if any(id_ is not None and not id_.strip() for id_ in ids):
        msg = "nothing was changed: a job's ID is empty; is a variable not set?"
        raise FatalError(msg)


def explain_no_match(filter_: Filter) -> None:
    if filter_.text:
        print(HOW_STORED)

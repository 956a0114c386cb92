"""``--hide-arguments``: what the pages may ask the server, and see of its replies.

Every request passes here, so no page holds what it must not show. Commands and fields
that are not listed are refused or removed. A job's key is shown, so keys may be listed
and filtered by.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from typing import Any

from felixresp.client.round_trips import Command
from felixresp.client.step_format import Parent
from felixresp.tools.queries.reports.search import Result
from felixresp.tools.queries.text_replies import OwnText, as_bytes, as_text

_HIDDEN = "…"
_JOB_FIELDS = b"task", b"id", b"id_prefix", b"key", b"once"
_RECORD_FIELDS = *_JOB_FIELDS, b"steps", b"delivered", b"redriven"
# The fields of a job's hash of steps that may be shown: its entry ID, and the steps'
# times, errors and children.
_STEP_FIELD = re.compile(rb"entry$|(began|raised|failed|sent):")
_NOT_JSON = ValueError, LookupError, TypeError, AttributeError, RecursionError

_Filter = Callable[[Command, Any], Any]


class Hidden(Exception):
    """The request would show or search what is hidden."""


def refuse_text_search(command: Command) -> None:
    """Raise Hidden for the option TEXT: its matches would tell what a job holds."""
    for option, text in pairwise(command[4:]):  # After the key and the group.
        if option == "TEXT" and text and not isinstance(text, OwnText):
            raise Hidden


def reply_filter(command: Command) -> Callable[[Any], Any]:
    """Return the function that takes what is hidden out of the command's reply.
    Raises Hidden."""
    filter_ = _FILTERS.get(command[:2]) or _FILTERS.get(command[:1])
    if filter_ is None:
        raise Hidden
    return lambda reply: (
        reply if not reply or isinstance(reply, Exception) else filter_(command, reply)
    )


def _filter_fields(words: Sequence[bytes], shown: Sequence[bytes]) -> list[bytes]:
    """Keep the shown fields, and add one placeholder for all others: even their names
    may reveal something."""
    visible: dict[bytes, bytes] = {}
    for name, value in zip(words[::2], words[1::2], strict=True):
        if name in shown or (name == b"parent" and Parent.read(as_text(value))):
            visible.setdefault(name, value)
        elif name == b"message":
            # Keep the name of this field, by which a change recognizes a job of Celery.
            visible[name] = _HIDDEN.encode()
    visible[b"args" if visible.get(b"task") else b"fields"] = _HIDDEN.encode()
    return [word for pair in visible.items() for word in pair]


def _filter_result(record: bytes) -> bytes:
    """Keep the status and the error of a task's or of Celery's result."""
    visible = {"status": Result(value=record).status}
    with suppress(*_NOT_JSON):
        stored = json.loads(record)
        if isinstance(error := stored.get("error") or stored.get("traceback"), str):
            visible["error"] = error
    return json.dumps(visible | {"return_value": _HIDDEN, "result": _HIDDEN}).encode()


def _filter_element(value: bytes) -> bytes:
    """Keep the task and the ID of a job of Celery or Sidekiq."""
    with suppress(*_NOT_JSON):
        job = json.loads(value)
        names = ("task", "id") if "headers" in job else ("class", "jid")
        task, id_ = (job.get("headers", job)[name] for name in names)
        return bytes(as_bytes(task + f"({_HIDDEN}), ID " + id_))
    return _HIDDEN.encode()


def _filter_rows(command: Command, reply: Any) -> Any:
    """Filter the jobs and results among nested maps, which are flat lists."""
    if not isinstance(reply, list):
        return reply
    pairs = list(zip(reply[::2], reply[1::2], strict=False))
    shown = _RECORD_FIELDS if (b"state", b"succeeded") in pairs else _JOB_FIELDS
    row = [_filter_rows(command, item) for item in reply]
    for at, (name, value) in enumerate(pairs):
        if name == b"fields" and value and isinstance(value, list):
            row[2 * at + 1] = _filter_fields(value, shown)
        elif name in (b"value", b"size") and b"result-key" in reply:
            row[2 * at + 1] = _filter_result(value) if name == b"value" else 0
    return row


def _filter_entries(_: Command, reply: Any) -> Any:
    return [[id_, _filter_fields(words, _JOB_FIELDS)] for id_, words in reply]


def _step_values(command: Command, values: Any) -> Any:
    pairs = zip(as_bytes(command[2:]), values, strict=True)
    return [value if _STEP_FIELD.match(name) else None for name, value in pairs]


def _step_scan(_: Command, reply: Any) -> Any:
    cursor, words = reply
    pairs = zip(words[::2], words[1::2], strict=True)
    return [
        cursor,
        [word for one in pairs if _STEP_FIELD.match(one[0]) for word in one],
    ]


def _for_commands(names: str, filter_: _Filter) -> dict[Command, _Filter]:
    return {tuple(name.split("|")): filter_ for name in names.split()}


_FILTERS: Mapping[Command, _Filter] = {
    **_for_commands(
        "PING INFO HEXISTS HKEYS XOVERVIEW XTASKS XEXPLAIN XGROUP XINFO|GROUPS"
        " XDLQ|LIST XDLQ|REASONS XDLQ|REDRIVE XDLQ|DISCARD XCRON|RUN XWORKERS|LIST",
        lambda _, reply: reply,
    ),
    **_for_commands(
        "XJOB|GET XJOB|SCAN XDLQ|SCAN XSCHEDULE|LIST XCRON|LIST XCRON|OVERVIEW"
        " XWORKERS|GET XFIND",
        _filter_rows,
    ),
    ("XRANGE",): _filter_entries,
    ("GET",): lambda _, record: _filter_result(record),
    ("LINDEX",): lambda _, value: _filter_element(value),
    ("HGET",): lambda command, value: _step_values(command, [value])[0],
    ("HMGET",): _step_values,
    ("HSCAN",): _step_scan,
}

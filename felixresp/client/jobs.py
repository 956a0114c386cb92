"""The requests and replies by which both tools find, cancel and enqueue jobs."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from felixresp.client.cancelling import RESULT_TTL_S, discard_steps
from felixresp.client.connection import Request
from felixresp.client.errors import ReplyError
from felixresp.client.job_format import job_id_at, job_id_of, result_key, store_result
from felixresp.client.reply_maps import read_map
from felixresp.client.round_trips import RoundTrips
from felixresp.client.step_format import steps_key
from felixresp.client.text_replies import as_text

STATES = "running", "retrying", "suspended", "waiting", "scheduled"
# In this order, a job that comes due during a search is not missed.
EVERYWHERE = "scheduled", "all"
# The states in which each change applies.
APPLIES = {
    "run": ("scheduled", "retrying", "suspended"),
    "cancel": ("scheduled", "waiting", "running", "retrying", "suspended"),
}
Fields = Sequence[tuple[bytes, bytes]]

_COUNT_MAX = 1000


@dataclass(frozen=True, slots=True)
class Job:
    """A row of XJOB SCAN or GET."""

    id: bytes = b""
    state: str = ""
    attempts: int = 0
    consumer: bytes = b""
    since: int = 0
    until: int = 0
    reason: bytes = b""
    fields: Fields = ()
    cut: int = 0

    def field(self, name: bytes) -> bytes:
        return next((value for each, value in self.fields if each == name), b"")


class JobScan:
    """Up to ``count`` jobs of these states, one state after the other. Send
    ``request()`` and pass its reply to ``take()``, until ``is_done``."""

    def __init__(
        self,
        target: tuple[bytes, bytes],
        states: Sequence[str],
        text: bytes,
        count: int,
        cursor: str = "",
    ) -> None:
        """``target`` is the key and the group. Raises ValueError for a bad cursor."""
        self.jobs: list[Job] = []
        self._target, self._text, self._count = target, text, count
        state, _, self._cursor = (cursor or f"{states[0]}-0").partition("-")
        self._states = states[states.index(state) :]

    @property
    def cursor(self) -> str:
        """Where another scan can continue; empty at the end."""
        return f"{self._states[0]}-{self._cursor}" if self._states else ""

    @property
    def is_done(self) -> bool:
        return not self._states or len(self.jobs) >= self._count

    def request(self) -> Request:
        count = min(self._count - len(self.jobs), _COUNT_MAX)
        options = "COUNT", count, "TEXT", self._text
        return "XJOB", "SCAN", *self._target, self._states[0], self._cursor, *options

    def take(self, reply: Any) -> None:
        self._cursor = reply[0].decode()
        self.jobs += [read_map(Job, row) for row in reply[1]]
        if self._cursor == "0":
            self._states = self._states[1:]


def task_job_id(entry_id: bytes, fields: Fields) -> str:
    """The job's own ID; empty if it is no task job."""
    first = {as_text(name): as_text(value) for name, value in reversed(fields)}
    return job_id_of(as_text(entry_id), first) if first.get("task") else ""


def subcommand(change: str, state: str) -> str:
    """That of XJOB, for a job that was confirmed in this state."""
    return "revoke" if (change, state) == ("cancel", "running") else change


def end_cancelled(key: bytes, job: Job) -> RoundTrips[tuple[str, str] | None]:
    """After XJOB CANCEL, end the wait for a task job's result, delete its steps and
    cancel its children. Return the part that failed, and the error."""
    stream, job_id = as_text(key), task_job_id(job.id, job.fields)
    if not job_id:
        return None
    store = store_result(stream, job_id, RESULT_TTL_S, "CANCELLED")
    stored, has_steps = yield [*store, ("EXISTS", steps_key(stream, job_id))]
    if stored is None:  # A failure from before a redrive is replaced.
        (old,) = yield [("GET", result := result_key(stream, job_id))]
        if isinstance(old, str) and "SUCCESSFUL" not in old[:30]:
            _, stored = yield [("DELEX", result, "IFEQ", old), *store]
    # Most jobs have no steps, and cancelling those needs no permission to look.
    if has_steps == 1 or job.state == "suspended":
        try:
            yield from discard_steps(stream, job_id)
        except ReplyError as error:
            return "steps", str(error)
    return ("result", str(stored)) if isinstance(stored, ReplyError) else None


def new_fields(
    task: bytes, args: bytes, kwargs: bytes, pairs: Sequence[bytes], now_ms: int
) -> Fields:
    """The fields of a job that a person typed; ``pairs`` are ``name=value``. Raises
    ValueError with the mistake."""
    fields = []
    for pair in pairs:
        name, equals, value = pair.partition(b"=")
        if not (name and equals):
            msg = "write each field as name=value"
            raise ValueError(msg)
        fields.append((name, value))
    if not task:
        if args or kwargs or not fields:
            msg = "name a task, or give fields without arguments"
            raise ValueError(msg)
        return fields
    own = {
        b"task": task,
        b"id": job_id_at(now_ms).encode(),
        b"args": _checked(args, list, "args must be a JSON array"),
        b"kwargs": _checked(kwargs, dict, "kwargs must be a JSON object"),
    }
    return [(name, value) for name, value in (own | dict(fields)).items() if value]


def _checked(text: bytes, kind: type, mistake: str) -> bytes:
    try:
        if not text or isinstance(json.loads(text.decode()), kind):
            return text
    except (ValueError, RecursionError) as error:
        mistake = f"{mistake}: {error}"
    raise ValueError(mistake)

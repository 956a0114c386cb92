"""Search all queues for a job's ID or name: the requests and replies of XFIND."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass, field

from felixresp.client.reply_maps import named, read_map
from felixresp.client.round_trips import Command, RoundTrips, ask
from felixresp.job_format import queue_of
from felixresp.tools.queries.jobs import Job
from felixresp.tools.queries.text_replies import as_bytes

ID_BYTES = 1000  # The server's limit.
_END = 4  # XFIND searches in passes 0 to 3, and then reports this pass.
_RANDOM_ID = re.compile(rb"[0-9a-f]{8}(-?[0-9a-f]{4}){4}[0-9a-f]{8}")
_ENTRY_ID = re.compile(rb".*[0-9]{13}-[0-9]+")
_STATUS = re.compile(rb'\{\s*"status"\s*:\s*"([A-Z]{1,20})"')
# The statuses of results, ours and Celery's, whose job has left its stream.
_FINAL = "SUCCESSFUL", "CANCELLED", "SUCCESS", "REVOKED"


@dataclass(frozen=True, slots=True)
class Found:
    key: bytes = b""
    group: bytes | None = None
    job: Job = field(default_factory=Job)


@dataclass(frozen=True, slots=True)
class Result:
    key: bytes = b""  # The stream's key; empty for Celery's result.
    result_key: bytes = b""
    value: bytes = b""  # The start of the record.
    size: int = 0

    @property
    def status(self) -> str:
        found = _STATUS.match(self.value)
        return found[1].decode() if found else ""

    @property
    def job_id(self) -> bytes:
        """Return the ID of a task job; empty for Celery's result."""
        return self.result_key.partition(b":result:")[2]

    def content(self) -> tuple[str, bytes]:
        """Return the error as text, the return value as JSON, or else the whole
        record."""
        try:
            record = json.loads(self.value)
            if isinstance(error := record.get("error") or record.get("traceback"), str):
                return "error", as_bytes(error)
            value = record["return_value" if self.key else "result"]
            return "return value", as_bytes(json.dumps(value, ensure_ascii=False))
        except AttributeError, KeyError, RecursionError, ValueError:
            return "record", self.value


@dataclass(frozen=True, slots=True)
class _Reply:
    now: int = 0
    shards_down: int = 0
    cursor: str = "0"
    jobs: Sequence[Found] = ()
    results: Sequence[Result] = ()


def looks_like_job_id(word: bytes) -> bool:
    return bool(_RANDOM_ID.fullmatch(word) or _ENTRY_ID.fullmatch(word))


def is_within(stream: bytes, key: bytes | None) -> bool:
    """Whether ``key``, if there is one, names the stream or its queue."""
    return key in (None, stream, queue_of(stream))


class JobSearch:
    """Searches all queues for an ID or a name. Run ``step()`` until ``is_done``."""

    def __init__(
        self,
        id_: bytes,
        count: int,
        cursor: str = "",
        key: bytes | None = None,
        *,
        is_name: bool = False,
    ) -> None:
        """Begin a search, or continue one at its cursor.

        It stops after about ``count`` finds. ``key`` keeps those of one queue.
        """
        self.now = self.shards_down = 0
        self._id = id_
        self._options = ("NAME",) if is_name else ()
        self._count = count
        self._cursor = cursor or "0"
        self._key = key
        self._pass = 0
        self._jobs: dict[object, Found] = {}
        self._results: dict[bytes, Result] = {}

    @property
    def jobs(self) -> list[Found]:
        return list(self._jobs.values())

    @property
    def results(self) -> list[Result]:
        return list(self._results.values())

    @property
    def cursor(self) -> str:
        """Return where another search can go on; empty if nothing is left to find."""
        is_over = self._pass == _END and self._cursor == "0"
        return "" if is_over or self._is_answered() else self._cursor

    @property
    def is_done(self) -> bool:
        is_full = len(self._jobs) + len(self._results) >= self._count
        return is_full or self._pass == _END or not self.cursor

    def step(self) -> RoundTrips[None]:
        request: Command = "XFIND", self._id, self._cursor, *self._options
        (reply,) = as_bytes((yield from ask(request)))
        found = read_map(_Reply, reply)

        self.now = found.now
        self.shards_down = found.shards_down
        self._cursor = found.cursor
        self._pass = named(reply)["pass"]

        for one in found.jobs:
            if is_within(one.key, self._key):
                self._jobs[one.key, one.group, one.job.id] = one
        for result in found.results:
            if is_within(result.key, self._key):
                self._results[result.result_key] = result

    def _is_answered(self) -> bool:
        """Tell whether further passes can find nothing more.

        A random ID belongs to one job. The first pass finds all of an entry ID.
        """
        if self._options:  # Any number of jobs may have a name.
            return False
        if _RANDOM_ID.fullmatch(self._id):
            is_final = any(result.status in _FINAL for result in self.results)
            # The first pass may still find the record that goes with the result.
            return bool(self._jobs) or (is_final and self._pass > 0)
        is_looked_up = self._pass > 0 and not self.shards_down
        has_any = self._jobs or self._results
        return bool(is_looked_up and has_any and _ENTRY_ID.fullmatch(self._id))

"""The keys and fields that hold a job's steps, for the task API and for the tools.

docs/reference/job-format.md describes them.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from felixresp.client.round_trips import Command
from felixresp.job_format import result_key

KEEP_MS = 30 * 86_400_000  # After the job's last activity.
SENT_BATCH = 100  # The children in each field ``sent:NAME:AT``.
SIGNALS_MAX = 100  # The different values of one signal that a job holds.


def steps_key(stream: str, job_id: str) -> str:
    return f"{result_key(stream, job_id)}:steps"


def join_key(stream: str, job_id: str, step: str) -> str:
    return f"{steps_key(stream, job_id)}:{step}"


def signal_fields(name: str) -> list[str]:
    """Return the fields for the values of a signal, in the order of their arrival."""
    return [f"signal:{name}", *(f"signal.{n}:{name}" for n in range(1, SIGNALS_MAX))]


def keep(key: str, keep_ms: int = KEEP_MS) -> list[Command]:
    """Never for less than before: the job may be in a long sleep."""
    return [("PEXPIRE", key, keep_ms, condition) for condition in ("NX", "GT")]


def error_record(reason: str) -> str:
    return f'{{"error":{json.dumps(reason)}}}'


def is_error(record: str) -> bool:
    return record.startswith('{"error"')


class Parent(NamedTuple):
    """A child's field ``parent``."""

    stream: str
    job_id: str
    entry_id: str
    step: str
    position: int
    size: int
    # The queues and keys that the parent and its ancestors hold while they wait.
    keys: tuple[tuple[str, str], ...] = ()
    return_exceptions: bool = False  # The child's failure raises no ChildFailed.

    def text(self) -> str:
        length = 8 if self.return_exceptions else 7 if self.keys else 6
        return json.dumps(self[:length], separators=(",", ":"))

    @classmethod
    def read(cls, text: str) -> Parent | None:
        """None for other text: a producer may have its own use for the field."""
        try:
            words = json.loads(text)
            keys = tuple((queue, key) for queue, key in (words[6:] or [[]])[0])
            "".join(words[:4]).encode(errors="surrogateescape")  # They will be sent.
        except (ValueError, TypeError, KeyError, RecursionError):
            return None
        is_ours = list(map(type, words[:6])) == [str, str, str, str, int, int]
        return cls._make([*words[:6], keys, words[7:8] == [True]]) if is_ours else None


def has_succeeded(record: str | None) -> bool:
    """Tell from a step's field ``step:NAME``, which may be missing."""
    return record is not None and not is_error(record)


def joins(fields: Mapping[str, str]) -> set[str]:
    """The names of the joins that have children."""
    return {one[5:].rpartition(":")[0] for one in fields if one.startswith("sent:")}


def open_joins(fields: Mapping[str, str]) -> set[str]:
    """The joins that keep a hash of outcomes: they wait, or have raised ChildFailed."""
    return {
        name for name in joins(fields) if not has_succeeded(fields.get(f"step:{name}"))
    }


def children(fields: Mapping[str, str], step: str) -> Iterator[tuple[int, str, str]]:
    """The position, stream and entry ID of each. One that a full queue has refused is
    null in its batch."""
    at = 0
    while text := fields.get(f"sent:{step}:{at}"):
        for position, place in enumerate(json.loads(text), at):
            if place:
                yield position, place[0], place[1]
        at += SENT_BATCH

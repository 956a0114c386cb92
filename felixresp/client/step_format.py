"""The keys and fields that hold a job's steps, for the task API and for the tools.

docs/reference/job-format.md describes them.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from felixresp.client.round_trips import Command
from felixresp.job_format import result_key

# How long steps are kept after the job's last activity. The server also keeps them
# while the job is unfinished or a dead letter.
KEEP_MS = 30 * 86_400_000
SENT_BATCH = 100  # The children in each field ``sent:NAME:AT``.
SIGNALS_MAX = 100  # The different values of one signal that a job holds.

# A redrive sets this field to let a job run that its worker would refuse.
OVERRIDE = "override"
RUN_ORPHAN = "orphan"  # With this value, the job runs even if it is an orphan.
IGNORE_UNDO = "undo"  # With this value, the job also goes on after a possible undo.


def steps_key(stream: str, job_id: str) -> str:
    return f"{result_key(stream, job_id)}:steps"


def join_key(stream: str, job_id: str, step: str) -> str:
    return f"{steps_key(stream, job_id)}:{step}"


def clear_override(stream: str, job_id: str) -> Command:
    """Return the command for a child that is a dead letter again, since an override
    holds for one redrive."""
    return "HDEL", steps_key(stream, job_id), OVERRIDE


def signal_fields(name: str) -> list[str]:
    """Return the fields for the values of a signal, in the order of their arrival."""
    return [f"signal:{name}", *(f"signal.{n}:{name}" for n in range(1, SIGNALS_MAX))]


def keep(key: str, keep_ms: int = KEEP_MS) -> list[Command]:
    """Return the commands that keep a key for at least this long.

    They never shorten its life: the job may be in a long sleep.
    """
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
        """Encode the field as a JSON array, without the defaults at its end."""
        words: list[object] = [
            self.stream,
            self.job_id,
            self.entry_id,
            self.step,
            self.position,
            self.size,
        ]
        if self.keys or self.return_exceptions:
            words.append(self.keys)
        if self.return_exceptions:
            words.append(self.return_exceptions)
        return json.dumps(words, separators=(",", ":"))

    @staticmethod
    def text_start(stream: str, job_id: str, entry_id: str) -> str:
        """Return how the field begins in every child of this job."""
        array = json.dumps([stream, job_id, entry_id], separators=(",", ":"))
        return array.removesuffix("]") + ","

    @classmethod
    def read(cls, text: str) -> Parent | None:
        """Parse the field, or return None if it has another format.

        A producer may have its own use for the field.
        """
        try:
            stream, job_id, entry_id, step, position, size, *optional = json.loads(text)
            held_keys = optional.pop(0) if optional else []
            keys = tuple((queue, key) for queue, key in held_keys)
            # These must be strings that can be sent.
            "".join([stream, job_id, entry_id, step]).encode(errors="surrogateescape")
        except ValueError, TypeError, RecursionError:
            return None

        if type(position) is not int or type(size) is not int:
            return None
        return_exceptions = optional[:1] == [True]
        return cls(
            stream, job_id, entry_id, step, position, size, keys, return_exceptions
        )


def has_succeeded(record: str | None) -> bool:
    """Tell whether a field ``step:NAME``, which may be missing, holds a success."""
    return record is not None and not is_error(record)


def joins(fields: Mapping[str, str]) -> set[str]:
    """Return the names of the joins that have children."""
    return {
        field.removeprefix("sent:").rpartition(":")[0]
        for field in fields
        if field.startswith("sent:")
    }


def open_joins(fields: Mapping[str, str]) -> set[str]:
    """Return the joins that keep a hash of outcomes.

    Those are the joins that still wait, or have raised ChildFailed.
    """
    return {
        name for name in joins(fields) if not has_succeeded(fields.get(f"step:{name}"))
    }


def children(
    fields: Mapping[str, str], step: str
) -> Iterator[tuple[int, tuple[str, str]]]:
    """Yield each child's position in the join, and its stream and entry ID.

    A child that a full queue has refused is stored as null, and is left out.
    """
    start = 0
    while text := fields.get(f"sent:{step}:{start}"):
        for position, place in enumerate(json.loads(text), start):
            if place:
                stream, entry_id, *_ = place
                yield position, (stream, entry_id)
        start += SENT_BATCH


def child_places(fields: Mapping[str, str], step: str) -> Iterator[tuple[str, str]]:
    """Yield the stream and entry ID of each child of a join."""
    return (place for _, place in children(fields, step))

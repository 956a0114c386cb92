"""A job as both tools read it, and the fields of a new job."""

from __future__ import annotations

import json
import random
from collections.abc import Sequence
from dataclasses import dataclass

from felixresp.client.partitions import PARTITIONS_MAX, partition_for, partition_keys
from felixresp.job_format import job_id_at, job_id_of
from felixresp.tools.queries.text_replies import as_bytes, as_text

STATES = "running", "cancelling", "retrying", "suspended", "waiting", "scheduled"
# The state of a record in a queue's history. No change applies to it.
SUCCEEDED = "succeeded"
Fields = Sequence[tuple[bytes, bytes]]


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
    # The key of the job's stream. It is not in the reply: the client adds it.
    key: bytes = b""

    def field(self, name: bytes) -> bytes:
        return next((value for each, value in self.fields if each == name), b"")

    @property
    def own_id(self) -> bytes:
        """Return the ID that the job's code, logs and results know it by."""
        first = first_values(self.fields)
        own_id: bytes = as_bytes(job_id_of(as_text(self.id), first))
        return own_id


def first_values(fields: Fields) -> dict[str, str]:
    """Return the fields as text. As on the server, the first of equal names counts."""
    return {as_text(name): as_text(value) for name, value in reversed(fields)}


def task_job_id(entry_id: bytes, fields: Fields) -> str:
    """Return the job's own ID; empty if it is no task job."""
    first = first_values(fields)
    return job_id_of(as_text(entry_id), first) if first.get("task") else ""


def stream_for(name: bytes, keys: Sequence[bytes], fields: Fields) -> bytes:
    """Return the stream of a queue that takes a new job, as a task's producer chooses
    it.

    Raises ValueError.
    """
    partitions = [key for key in keys if key != name]
    first = dict(reversed(fields))
    if not partitions or not (routing_key := first.get(b"key") or first.get(b"unique")):
        return random.choice(partitions or keys)
    count = min(len(partitions), PARTITIONS_MAX)
    if set(as_text(list(keys))) != set(partition_keys(as_text(name), count)):
        msg = "the number of partitions is unclear: name the partition for this key"
        raise ValueError(msg)
    key: bytes = as_bytes(partition_for(as_text(name), count, as_text(routing_key)))
    return key


def new_fields(
    task: bytes, args: bytes, kwargs: bytes, pairs: Sequence[bytes], now_ms: int
) -> Fields:
    """Build the fields of a job that a person typed; ``pairs`` are ``name=value``.

    Raises ValueError with the mistake.
    """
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

"""A job that a person has typed: check its fields, choose its stream, and add it."""

from __future__ import annotations

import json
import random
import re
from collections.abc import Sequence
from itertools import chain
from typing import NamedTuple

from felixresp.client.partitions import PARTITIONS_MAX, partition_for, partition_keys
from felixresp.client.round_trips import RoundTrips, ask
from felixresp.engine.errors import BadDueTime
from felixresp.engine.scheduling.admission import parse_due
from felixresp.job_format import DUE_FIELD, UNIQUE_FIELD
from felixresp.text.escaping import printable
from felixresp.tools.queries.jobs import Fields
from felixresp.tools.queries.queues.lookup import QueueGroup
from felixresp.tools.queries.text_replies import as_bytes, as_text

# The fields of a task's job that hold JSON, each with its type.
_JSON_FIELDS = {b"args": list, b"kwargs": dict, b"unset": list, b"headers": dict}
_JSON_NAMES = {list: "array", dict: "object"}
_WHOLE_NUMBER = re.compile(rb"[+-]?[0-9]+")


class Added(NamedTuple):
    id: bytes
    is_duplicate: bool  # Nothing was added: the ID is that of a waiting job.


def new_fields(
    task: bytes, args: bytes, kwargs: bytes, pairs: Sequence[bytes], job_id: bytes
) -> Fields:
    """Build the job's fields; ``pairs`` are ``name=value``.

    Raises ValueError with the mistake.
    """
    fields = []
    for pair in pairs:
        name, equals, value = pair.partition(b"=")
        if not (name and equals) or name != name.strip():
            msg = "write each field as name=value, without spaces around the name"
            raise ValueError(msg)
        fields.append((name, value))

    if not task:
        if args or kwargs or not fields:
            msg = "name a task, or give fields without arguments"
            raise ValueError(msg)
        return fields

    own = {b"task": task, b"id": job_id, b"args": args, b"kwargs": kwargs}
    return [(name, value) for name, value in (own | dict(fields)).items() if value]


def check_fields(fields: Fields, queue: QueueGroup, *, names_task: bool) -> None:
    """Raise ValueError for a value that the server would refuse, or that a task's
    worker could not read. Other jobs may use the same names for anything."""
    is_task = names_task or queue.is_of_tasks
    due_fields = {stream.due_field for stream in queue.queue.streams}
    for name, value in fields:
        if name in due_fields:
            _check_due_time(name, value)
        elif is_task and value and name == DUE_FIELD.encode():
            msg = (
                f"this queue ignores {DUE_FIELD}, and would run the job at once: leave"
                " it out, or make it the stream's DUE-FIELD with XCFGSET"
            )
            raise ValueError(msg)
        elif is_task and value and name in _JSON_FIELDS:
            _check_json(name, value)
        elif is_task and value and name == b"priority":
            _check_priority(value)


def _check_due_time(name: bytes, value: bytes) -> None:
    try:
        parse_due(value, wall_ms=0)
    except BadDueTime:
        msg = (
            f"{printable(name)} must be + and a delay in milliseconds, such as +60000,"
            " or a Unix time in milliseconds"
        )
        raise ValueError(msg) from None


def _check_json(name: bytes, value: bytes) -> None:
    kind = _JSON_FIELDS[name]
    mistake = f"{name.decode()} must be a JSON {_JSON_NAMES[kind]}"
    try:
        if isinstance(json.loads(value.decode()), kind):
            return
    except (ValueError, RecursionError) as error:
        mistake = f"{mistake}: {error}"
    raise ValueError(mistake)


def _check_priority(value: bytes) -> None:
    if not _WHOLE_NUMBER.fullmatch(value):
        msg = "priority must be a whole number"
        raise ValueError(msg)


def ineffective_fields(fields: Fields, queue: QueueGroup, key: bytes) -> list[str]:
    """Return a sentence for each field that will not do in the stream ``key`` what its
    name promises. Such a field is no mistake: a worker may read it."""
    stream = next((one for one in queue.queue.streams if one.key == key), None)
    if stream is None:  # The partition is gone, so the job will be refused.
        return []

    given = {name for name, value in fields if value}
    due, unique = DUE_FIELD.encode(), UNIQUE_FIELD.encode()
    sentences = []
    if due in given and due != stream.due_field:
        sentences.append(
            f"The field {DUE_FIELD} delays nothing: it is not the stream's DUE-FIELD."
        )
    if unique in given and unique != stream.unique_field:
        sentences.append(
            f"The field {UNIQUE_FIELD} prevents no duplicate: it is not the stream's"
            " UNIQUE-FIELD."
        )
    if b"once" in given and stream.unique_field != b"once":
        sentences.append(
            "The field once prevents no duplicate: it only names the job for searches."
        )
    return sentences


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


def add_job(key: bytes, fields: Fields) -> RoundTrips[Added | None]:
    """Return None if the stream no longer exists. Raises ReplyError."""
    words = chain.from_iterable(fields)
    (reply,) = yield from ask(("XJOB", "ADD", key, "WITHSTATUS", *words))
    if reply is None:
        return None
    id_, status = as_bytes(reply)
    return Added(id_, is_duplicate=status == b"duplicate")

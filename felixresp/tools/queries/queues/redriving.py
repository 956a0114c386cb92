"""Redrive dead letters, and let them run although their worker would refuse them."""

from __future__ import annotations

from collections.abc import Sequence

from felixresp.client.cancelling import read_jobs
from felixresp.client.orphans import join_of
from felixresp.client.round_trips import (
    Command,
    RoundTrips,
    ask,
    fields_of,
    in_transaction,
)
from felixresp.client.step_format import IGNORE_UNDO, OVERRIDE, steps_key
from felixresp.job_format import GROUP, job_id_of
from felixresp.tools.queries.queues.restart import Restart, add_field
from felixresp.tools.queries.text_replies import as_text

_BATCH = 200  # Jobs that are read at once, with all their fields.


def redrive(
    key: bytes,
    group: bytes,
    ids: Sequence[bytes],
    restart: Restart | None,
    override: str,
) -> RoundTrips[int]:
    """Redrive the dead letters among these entries, and return their number.

    Except in a restart, a task's result, steps and parent are left to its next worker.
    """
    if not ids:
        return 0
    if override and as_text(group) == GROUP:
        for start in range(0, len(ids), _BATCH):
            yield from _set_override(
                as_text(key), ids[start : start + _BATCH], override
            )

    if restart:
        return (yield from restart.redrive(key, ids))
    (done,) = yield from ask(("XDLQ", "REDRIVE", key, group, *ids))
    return int(done)


def _set_override(stream: str, ids: Sequence[bytes], override: str) -> RoundTrips[None]:
    """Store the override for the dead letters to which it can apply."""
    writes: list[Command] = []
    for job in (yield from read_jobs([(stream, as_text(id_)) for id_ in ids])):
        if job.get("state") == "dead" and (override == IGNORE_UNDO or join_of(job)):
            key = steps_key(stream, job_id_of(job["id"], fields_of(job["fields"])))
            # HSET is avoided, since the documented users lack that permission.
            writes.append(("HDEL", key, OVERRIDE))
            writes += add_field(key, job["id"], OVERRIDE, override)
    if writes:
        yield from in_transaction(*writes)

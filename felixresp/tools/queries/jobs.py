"""A job as both tools read it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from felixresp.client.step_format import Parent
from felixresp.job_format import job_id_of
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

    @property
    def parent(self) -> Parent | None:
        """Return the job's place in a workflow, if it is a child."""
        return Parent.read(as_text(self.field(b"parent")))


def first_values(fields: Fields) -> dict[str, str]:
    """Return the fields as text. As on the server, the first of equal names counts."""
    return {as_text(name): as_text(value) for name, value in reversed(fields)}


def task_job_id(entry_id: bytes, fields: Fields) -> str:
    """Return the job's own ID; empty if it is no task job."""
    first = first_values(fields)
    return job_id_of(as_text(entry_id), first) if first.get("task") else ""

"""Give a job that fails again after a redrive its new error."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from felixresp.client.round_trips import Command, RoundTrips
from felixresp.job_format import Result, status_of, store


def replace_failures(results: Sequence[Result]) -> RoundTrips[list[Any]]:
    """Store each failure over an earlier one, but never over a success or a cancel.

    Call this only after ending the job: a worker that has lost its claim may have the
    older error. Return the replies to the writes, with the errors among them.
    """
    failures = [one for one in results if status_of(one.record) == "FAILED"]
    stored = yield [("GET", failure.key) for failure in failures]

    writes: list[Command] = []
    for failure, old in zip(failures, stored, strict=True):
        if isinstance(old, str) and status_of(old) == "FAILED":
            writes += store(failure._replace(condition=("IFEQ", old)))
    return (yield writes)

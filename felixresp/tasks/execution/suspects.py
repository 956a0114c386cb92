"""Find the job that kills its whole worker, as by a container's memory limit.

Deploys and lost machines kill workers too, so a job becomes a *suspect* only after four
early losses in a row, or after three if it would be a dead letter otherwise. A worker
runs one suspect at a time. If it dies then, that job has failed, as if it had crashed
its own process.

The reason of its last nack marks a suspect, so an error or a workflow's wait clears it.
The server leaves out runs that were merely interrupted. A field in the job's hash says
that it has begun, since a worker can also die with a suspect that it was about to give
back.
"""

from __future__ import annotations

import random

from felixresp.client.round_trips import Command
from felixresp.client.step_format import keep, steps_key
from felixresp.job_format import WORKER_DIED
from felixresp.tasks.errors import WorkerLost
from felixresp.tasks.execution.delivery import Delivery
from felixresp.tasks.execution.settlement import Settlement
from felixresp.worker import CLAIM_MS

# A loss is early if the worker dies within two minutes of the delivery. The server
# measures until the claim expires, which can take CLAIM_MS longer.
EARLY_MS = 120_000 + CLAIM_MS
ATTEMPTS_MIN = 3  # A lower ``max_attempts`` never gets a further run.
_LOSSES = 4
_LOSSES_IF_OUT_OF_ATTEMPTS = 3
WAITS = (
    f"{WORKER_DIED} several times while this job ran: a worker now runs one such job at"
    " a time"
)
BLAMED = (
    f"{WORKER_DIED} again and again soon after this job began: does the job exceed the"
    " container's memory limit? With --oom-guard the worker survives that"
)
_MARKS = WORKER_DIED, f"{WorkerLost.__name__}: {WORKER_DIED}"
# The field in the job's hash that says that the suspect has started.
_STARTED_FIELD = "suspect"
_WAIT_S = 1.0, 3.0


def is_suspect(job: Delivery) -> bool:
    """Tell whether the job was marked, and has had nothing but early losses since."""
    if not job.prior_reason.startswith(_MARKS):
        return False
    return all(map(_is_early, job.lost_ms))


def becomes_suspect(job: Delivery, *, is_out_of_attempts: bool) -> bool:
    """Tell whether the job's latest attempts were early losses, and enough of them."""
    needed = _LOSSES
    if is_out_of_attempts:
        # One loss is enough for a former suspect whose mark a wait has cleared, since
        # the wait did not restore its attempts. ``last_reason`` still shows that mark.
        needed = 1 if job.last_reason.startswith(_MARKS) else _LOSSES_IF_OUT_OF_ATTEMPTS
    latest_ms = job.lost_ms[-needed:]
    return len(latest_ms) == needed and all(map(_is_early, latest_ms))


def given_back(retry_count: int | None = None) -> Settlement:
    """Return the nack that marks a suspect, and lets any worker try it again soon."""
    return Settlement(
        "SILENT",
        delay_s=random.uniform(*_WAIT_S),
        # The reason omits "WorkerLost", which would give each suspect an isolated
        # process.
        reason=WAITS.encode(),
        retry_count=retry_count,
    )


def amend(job: Delivery, settlement: Settlement) -> None:
    """Make a suspect's settlement also delete the record of its start.

    A suspect that is given back without a reason gets its mark again.
    """
    forget_start = "HDEL", _key(job), _STARTED_FIELD
    settlement.extra_commands = *settlement.extra_commands, forget_start
    if settlement.mode == "SILENT" and settlement.reason is None:
        settlement.reason = WAITS.encode()


def note_start(job: Delivery) -> list[Command]:
    return [("HSET", _key(job), _STARTED_FIELD, 1), *keep(_key(job))]


def read_start(job: Delivery) -> list[Command]:
    return [("HGET", _key(job), _STARTED_FIELD)]


def _key(job: Delivery) -> str:
    return steps_key(job.stream, job.job_id)


def _is_early(lost_ms: int) -> bool:
    return lost_ms < EARLY_MS

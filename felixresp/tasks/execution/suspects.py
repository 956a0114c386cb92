"""Find the job that kills its whole worker, as by a container's memory limit.

Deploys and lost machines kill workers too, so a job becomes a *suspect* only after four
early losses in a row, or after three if it would be a dead letter otherwise. A worker
runs one suspect at a time. If it dies then, that job has failed, as if it had crashed
its own process.

The job's last reason marks it as a suspect. A field in its hash says that it has begun,
since a worker can also die with a suspect that it was about to give back.
"""

from __future__ import annotations

import random
from itertools import takewhile

from felixresp.client.round_trips import Command
from felixresp.client.step_format import keep, steps_key
from felixresp.tasks.errors import WorkerLost
from felixresp.tasks.execution.delivery import Delivery
from felixresp.tasks.execution.settlement import Settlement
from felixresp.worker import CLAIM_MS
from felixresp.worker.failures import Failure

# A loss is early if the worker dies within two minutes. Its claims outlive it.
EARLY_MS = 120_000 + CLAIM_MS
ATTEMPTS_MIN = 3  # A lower ``max_attempts`` never gets a further run.
_LOSSES = 4
_DIED = "the whole worker died"
WAITS = (
    f"{_DIED} several times while this job ran: a worker now runs one such job at a"
    " time"
)
BLAMED = (
    f"{_DIED} again and again soon after this job began: does the job exceed the"
    " container's memory limit?"
)
_MARK = f"{WorkerLost.__name__}: {_DIED}"  # Stored, so it must not change.
_BEGUN = "suspect"
_WAIT_S = 1.0, 3.0


def is_marked(job: Delivery) -> bool:
    return job.last_reason.startswith(_MARK)


def is_suspect(job: Delivery) -> bool:
    """Tell whether the job is marked, and has had no late loss since."""
    if job.lost_ms is None:
        return False
    return is_marked(job) and _early_losses(job) == len(job.lost_ms)


def becomes_suspect(job: Delivery, *, is_spent: bool) -> bool:
    return _early_losses(job) >= (ATTEMPTS_MIN if is_spent else _LOSSES)


def given_back(retry_count: int | None = None) -> Settlement:
    """Return the nack that marks a suspect, and lets any worker try it again soon."""
    return Settlement(
        "SILENT",
        delay_s=random.uniform(*_WAIT_S),
        reason=Failure(WorkerLost(WAITS)).reason,
        retry_count=retry_count,
    )


def note_start(job: Delivery) -> list[Command]:
    return [("HSET", _key(job), _BEGUN, 1), *keep(_key(job))]


def read_start(job: Delivery) -> list[Command]:
    return [("HGET", _key(job), _BEGUN)]


def forget_start(job: Delivery) -> list[Command]:
    return [("HDEL", _key(job), _BEGUN)]


def _key(job: Delivery) -> str:
    return steps_key(job.stream, job.job_id)


def _early_losses(job: Delivery) -> int:
    """Count the job's latest losses that were early."""
    latest_first = reversed(job.lost_ms or ())
    return len(list(takewhile(lambda ms: ms < EARLY_MS, latest_first)))

"""What the supervisor and one of its processes share: messages, and a little memory."""

from __future__ import annotations

import mmap
import pickle
from struct import Struct
from typing import NamedTuple

from felixresp.client import waking
from felixresp.client.round_trips import Command, fields_of
from felixresp.job_format import job_id_of
from felixresp.tasks.outbox.running import RelayReport
from felixresp.tasks.queues import Queue
from felixresp.worker.consumer import Entry, receipt_of

LENGTH = Struct("<I")
FROZEN_S = 1.0  # A process whose watchdog is this late counts as frozen.
SHUTDOWN = "shutdown"  # To a process: the drain has begun. Closing the socket ends it.
CANCELLED, KILLED = -1, -2  # In the reply to a heartbeat.


class Assignment(NamedTuple):
    """A job for the process. With ``error`` its task is not called: the attempt has
    failed elsewhere, and only the application knows its hooks and retry policy."""

    queue: str
    stream: str
    entry: Entry
    error: Exception | None = None
    since: float = 0  # When it got a slot, by ``time.monotonic``.
    took_s: float = 0  # Until ``error``.
    is_alone: bool = False  # It has a shared process to itself.
    is_cancelled: bool = False  # So it must not start again.

    @property
    def id(self) -> str:
        return str(self.entry[0])

    @property
    def job_id(self) -> str:
        return job_id_of(self.id, fields_of(self.entry[1]))

    @property
    def task(self) -> str:
        return str(fields_of(self.entry[1]).get("task", ""))

    @property
    def receipt(self) -> str:
        return receipt_of(self.entry)

    @property
    def attempt(self) -> int:
        return int(fields_of(self.entry[2])["attempts"])

    @property
    def last_reason(self) -> str:
        claim = self.entry[2]  # Read for every job, so without making a dict.
        return str(claim[2 * claim[::2].index("last-reason") + 1])


class Ready(NamedTuple):
    """The application is loaded, and its start hooks have run."""

    url: str
    queues: list[Queue]


class Finished(NamedTuple):
    slot: int
    commands: list[Command]
    task: str  # Empty if the application has no such task.
    outcome: str
    took_s: float | None  # None if the job did not start.
    to_parent: waking.Report | None = None
    is_resumed: bool = False  # An earlier run has reached a step.


class Failed(NamedTuple):
    """Only the job's failure hooks are left. If they never end, this outcome holds."""

    report: Finished


class Isolate(NamedTuple):
    """The job has not started: its task needs a process of its own."""

    slot: int


class Overdue(NamedTuple):
    """The job is past its timeout, or killed. Unless it could be abandoned, only the
    end of the process stops it."""

    slot: int
    stack: str
    is_abandoned: bool = False


class CutShort(NamedTuple):
    """A kill or a timeout has interrupted a cancelled job. Only the end of the process
    is sure to stop all that the job has started."""

    slot: int


class Recycle(NamedTuple):
    """The process should get no more jobs."""

    reason: str


Report = (
    Ready | Finished | Failed | Isolate | Overdue | CutShort | Recycle | RelayReport
)


def frame(message: object) -> bytes:
    """Both ends are our own processes on a private socket, so pickle is safe."""
    data = pickle.dumps(message)
    return LENGTH.pack(len(data)) + data


class Activity:
    """Shared memory, which the supervisor can read while the process is frozen or dead.

    Times are those of ``time.monotonic``.
    """

    def __init__(self, descriptor: int, slots: int) -> None:
        cells = memoryview(mmap.mmap(descriptor, self.size(slots))).cast("d")
        self.tick = cells[:1]  # When the watchdog last ran.
        self.resident = cells[1:2]  # Bytes.
        self.began = cells[2::4]  # By slot; 0 until the job has started.
        self.timeout = cells[3::4]
        self.has_loop = cells[4::4]  # 1 while the event loop is in the job's code.
        self.cancel = cells[5::4]  # The supervisor writes 0, CANCELLED or KILLED.

    @staticmethod
    def size(slots: int) -> int:
        return 8 * (2 + 4 * slots)

    def late_s(self, slot: int, now: float) -> float:
        """How far a started job is past its timeout."""
        return now - self.began[slot] - self.timeout[slot]

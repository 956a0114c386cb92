"""The supervisor's side of one process: start it, give it jobs, learn why it ended."""

from __future__ import annotations

import asyncio
import math
import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import count, islice

from felixresp.system.memory_file import file_in_memory
from felixresp.tasks.errors import WorkerLost, timed_out
from felixresp.tasks.prefetch.count import SHORT_S, WAITING_MAX
from felixresp.tasks.worker import ipc, report_pipe
from felixresp.tasks.worker.freezes import FreezeWatch
from felixresp.tasks.worker.job_log import log_long_run
from felixresp.tasks.worker.options import Options, log
from felixresp.tasks.worker.pool.preload import Fork, Preloader
from felixresp.tasks.worker.pool.spawning import describe_exit, kill_group, spawn

KILLED = "Its process was killed."
_MODULE = "felixresp.tasks.worker.child"
_TOO_LARGE = "was killed by --oom-guard, since the container's memory was nearly full"
_EXIT_S = 5.0  # The time to exit: for cancelled tasks, stop hooks and atexit functions.
# The extra time for an overdue job in a frozen process with several jobs, since another
# job may be the one that holds the GIL.
_FROZEN_GRACE_S = 5.0
_KILL_S = 5.0  # How long a process gets to end a killed job by itself.
# The longest wait for a killed group, in which zombies stay if nobody reaps them.
_GROUP_EXIT_S = 1.0
_GROUP_POLL_S = 0.01
# A revoked job is taken back only after this time, in which the process's last write to
# the shared memory has become visible.
_VISIBLE_S = 0.001


class Process:
    def __init__(
        self,
        options: Options,
        on_report: Callable[[Process, ipc.Report], None],
        *,
        is_isolated: bool,
        preloader: Preloader | None = None,
    ) -> None:
        self._options = options
        self._preloader = preloader
        self._on_report = on_report
        # An isolated process runs one job at a time, and only on demand.
        self.is_isolated = is_isolated
        self.jobs: dict[int, ipc.Assignment] = {}  # By place.
        # The outcomes of the jobs that are running their failure hooks, by place.
        self.failed: dict[int, ipc.Finished] = {}

        self.has_loaded = False
        # The process has loaded the application, and has not ended.
        self.is_ready = False
        self.is_recycled = False  # A recycled process gets no more jobs.
        self.is_ending = False  # The supervisor is ending it, through no job's fault.
        self.began = self.idle_since = time.monotonic()

        self._process: asyncio.subprocess.Process | Fork | None = None
        self._pipe_fd: int | None = None
        self._is_frozen = False
        self._is_killed = False
        self._is_too_large = False
        # Set when the process has exited. If it was killed, its subprocesses have too.
        self._has_exited = asyncio.Event()
        self._is_lent = False  # This shared process is running one job alone.
        self._has_leftovers = False  # A stuck job may have left subprocesses.
        self._jobs_left = options.max_jobs or math.inf

        self._slots = 1 if is_isolated else options.concurrency
        # The slots that the process is granted. Its further jobs wait for one of them.
        self.used_slots = 0
        # The number of reports from the pipe since the last check of QuickJobs.
        self.quiet_reports = 0
        self._free_places = list(range(self._slots + WAITING_MAX))
        self._tickets = count(1)
        # The time of each revocation whose job is not taken back yet, by place.
        self._revoked_at: dict[int, float] = {}
        # When waiting jobs were last revoked; 0 once the process has sent a report.
        self._stalled_at = 0.0

        self._unsent: list[ipc.Assignment] = []
        self._overdue: dict[int, str] = {}
        # The reports that the process holds back while their jobs' work runs, by place.
        self._held: dict[int, ipc.Finished | ipc.Overdue] = {}
        # By place of a killed or held job: the time from which only ending the process
        # can stop it.
        self._stuck_from: dict[int, float] = {}

    @property
    def takes_jobs(self) -> bool:
        if not self.is_ready or self._is_frozen or self.is_recycled or self._is_lent:
            return False
        # A process that has let jobs wait too long must first show that it is running.
        return bool(self._free_places) and self._activity.tick[0] > self._stalled_at

    @property
    def free_slots(self) -> int:
        return self._slots - self.used_slots if self.takes_jobs else 0

    @property
    def resident_bytes(self) -> float:
        return self._activity.resident[0] if self.is_ready else 0

    @property
    def pid(self) -> int | None:
        """Return its ID while it runs."""
        process = self._process
        return process.pid if process and process.returncode is None else None

    def may_have_pid(self, pid: int) -> bool:
        """Tell whether this may be its ID, which is not known while it starts."""
        return self._process is None or self._process.pid == pid

    async def run(self) -> str:
        """Start it, and pass on its reports until it has ended. Return how it ended."""
        try:
            process = await self._start()
        except OSError as error:
            self._close_pipe()
            return f"cannot be started: {error}"
        reading = asyncio.create_task(self._read())
        if self._is_killed:  # kill() was called while it was starting.
            self.kill()

        status = await process.wait()
        self.is_ready = False
        if status or self.jobs or self._has_leftovers:
            kill_group(process.pid)
            await _wait_for_group(process.pid)

        self._has_exited.set()
        with suppress(OSError):  # A task's own child may keep the socket open.
            self._socket.shutdown(socket.SHUT_RD)
        # Read the last reports before returning, or finished jobs would be run again.
        await reading
        self.collect()
        for report in list(self._held.values()):  # Their work has ended with it.
            self._on_report(self, report)
        self._close_pipe()
        self._writer.close()

        if self._is_too_large and status == -signal.SIGKILL:
            return _TOO_LARGE
        return describe_exit(status)

    def __str__(self) -> str:
        return f"process {self._process.pid}" if self._process else "a process"

    def show_pulse(self, watch: FreezeWatch) -> None:
        self._activity.pulse.write(watch)

    def grant_slot(self) -> None:
        """Give the process one more slot, until it has no job for that slot."""
        self.used_slots += 1
        self._activity.granted_slots[0] = self.used_slots

    def assign(self, job: ipc.Assignment) -> None:
        place = job.place = self._free_places.pop()
        self.jobs[place] = job
        job.jobs_per_slot = len(self.jobs) / self.used_slots

        activity = self._activity
        activity.offered[place] = job.ticket = next(self._tickets)
        activity.began[place] = activity.cancel[place] = 0
        self._unsent.append(job)
        self._is_lent = job.is_alone
        self._jobs_left -= 1
        if not self._jobs_left:
            self.recycle(f"it has taken {self._options.max_jobs} jobs")

    def flush(self) -> None:
        """Send the assigned jobs in one message."""
        if self._unsent:
            self._writer.write(ipc.frame([ipc.flatten(job) for job in self._unsent]))
            self._unsent.clear()

    def collect(self) -> None:
        """Pass on the reports that wait in the pipe."""
        # A report may free a job's ordering key, so wait until a killed process has
        # exited.
        is_dying = self._is_killed and not self._has_exited.is_set()
        if self.jobs and self._pipe_fd is not None and not is_dying:
            for report in report_pipe.read(self._pipe_fd):
                self.quiet_reports += 1
                self._pass_on(report)

    def release(self, place: int) -> ipc.Assignment:
        job = self.jobs.pop(place)
        self._free_places.append(place)
        if self.used_slots > len(self.jobs):
            self._activity.granted_slots[0] = self.used_slots = len(self.jobs)

        self.failed.pop(place, None)
        self._held.pop(place, None)
        self._stuck_from.pop(place, None)
        self._revoked_at.pop(place, None)
        self.idle_since = time.monotonic()
        self._is_lent = False
        return job

    # --- jobs that have not started

    def waiting_jobs(self) -> Iterator[ipc.Assignment]:
        """Yield the prefetched jobs that the process has not taken, oldest first."""
        for job in self.jobs.values():
            if job.is_prefetched and not self._activity.is_taken(job):
                yield job

    def has_only_long_jobs(self, now: float) -> bool:
        """Tell whether each of its slots has a job that is no longer short."""
        began = self._activity.began
        places = islice(self.jobs, self.used_slots)
        return all(0 < began[place] < now - SHORT_S for place in places)

    def revoke(self, job: ipc.Assignment) -> None:
        """Keep the process from starting the job, unless it is taking the job now."""
        self._activity.offered[job.place] = 0
        self._revoked_at.setdefault(job.place, time.monotonic())

    def revoke_waiting(self) -> None:
        for job in self.waiting_jobs():
            self._stalled_at = time.monotonic()
            self.revoke(job)

    @property
    def has_revoked_jobs(self) -> bool:
        return bool(self._revoked_at)

    def revoked_jobs(self) -> list[ipc.Assignment]:
        """Return the revoked jobs that the process will certainly not start."""
        visible_until = time.monotonic() - _VISIBLE_S
        places = [place for place, at in self._revoked_at.items() if at < visible_until]
        jobs = [self.jobs[place] for place in places]
        return [job for job in jobs if not self._activity.is_taken(job)]

    def untouched_jobs(self) -> list[ipc.Assignment]:
        """Return the waiting jobs that cannot be why the process has ended."""
        decoding = self._activity.decoding[0] if self.jobs else 0
        return [job for job in self.waiting_jobs() if job.ticket != decoding]

    # --- ending jobs, and the process

    def cancel(self, place: int, *, kill: bool) -> None:
        """Revoke a cancelled job, or tell its watchdog if it has started."""
        job = self.jobs[place]
        job.is_cancelled = True
        if not self._activity.is_taken(job):
            self.revoke(job)

        if kill:
            self._stuck_from.setdefault(place, time.monotonic() + _KILL_S)
        is_killed = place in self._stuck_from
        self._activity.cancel[place] = ipc.KILLED if is_killed else ipc.CANCELLED

    def recycle(self, reason: str) -> None:
        if not self.is_recycled and self.is_ready:
            log.info("recycling %s: %s", self, reason)
            self.is_recycled = True

    def tell(self, message: str | ipc.LongRun) -> None:
        """Send a message other than jobs, if the process can still act on it."""
        if self.is_ready and not self.is_ending:
            self._writer.write(ipc.frame(message))

    def end(self) -> None:
        """Ask the process to exit. It cancels ``async`` jobs, and kills plain ones."""
        if self.is_ending:
            return
        self.is_ending = self.is_recycled = True
        if self.is_ready and not self._is_frozen:
            with suppress(OSError):
                self._writer.write_eof()
            asyncio.get_running_loop().call_later(_EXIT_S, self._kill_late)
        else:
            self.kill()

    def kill(self) -> None:
        self._is_frozen = self._is_killed = True
        if pid := self.pid:
            kill_group(pid)

    async def kill_for_memory(self) -> None:
        """Kill it, and wait until its memory is free."""
        self._is_too_large = not self._is_killed
        self.kill()
        await self._has_exited.wait()

    def has_begun(self, place: int) -> bool:
        return bool(self._activity.began[place])

    def note_begun_jobs(self) -> None:
        """Mark the jobs that have begun here, before they leave the ended process."""
        for place, job in self.jobs.items():
            job.has_begun |= self.has_begun(place)

    def untimed_s(self, place: int) -> float:
        """Return how long a job has run; 0 if it has a timeout, or has not begun."""
        if not self.has_begun(place) or self._activity.timeout[place] < math.inf:
            return 0
        return time.monotonic() - self._activity.began[place]

    def ask_for_stack(self, run: ipc.LongRun) -> None:
        """Have the job logged with its stack, or without if no answer can come."""
        if self._is_frozen and not self._is_killed:
            log_long_run(run._replace(stack="A call into C is holding the GIL."))
        else:
            self.tell(run)

    def timeout_of(self, place: int, note: str) -> ipc.Assignment:
        error = timed_out(self._activity.timeout[place])
        error.add_note(note)
        return self._with_error(place, error)

    def culprit(self, how: str) -> ipc.Assignment | None:
        """Return the job that has ended this process, with its error, if certain."""
        if len(self.jobs) != 1 or self.failed:
            return None
        (place,) = self.jobs
        if place in self._overdue:
            return self.timeout_of(place, f"{KILLED} {self._overdue[place]}")
        is_alone = self.is_isolated or self._is_lent or self._options.concurrency == 1
        if self._overdue or self.is_ending or not (is_alone or self.has_begun(place)):
            return None
        return self._with_error(place, WorkerLost(f"the job's process {how}"))

    @property
    def is_overdue(self) -> bool:
        return bool(self._overdue)

    def kill_overdue(self, place: int, stack: str) -> None:
        if place in self._stuck_from:
            self._stuck_from[place] = 0
        # The job may have ended meanwhile, and its place be in use again.
        has_begun = place in self.jobs and self.has_begun(place)
        if has_begun and self._activity.late_s(place, time.monotonic()) > 0:
            self._overdue.setdefault(place, f"Stack (most recent call last):\n{stack}")
            self.kill()

    def check(self) -> None:
        """Enforce timeouts while a task holds the GIL, as the process cannot then.

        An overdue job that only waits for the GIL is spared, unless all are overdue.
        """
        if not self.is_ready or self._overdue:
            return
        activity = self._activity
        now = time.monotonic()
        self._is_frozen = now - activity.tick[0] > ipc.FROZEN_S
        if not self._is_frozen or self.is_ending:
            return

        begun = list(filter(self.has_begun, self.jobs))
        grace_s = _FROZEN_GRACE_S if len(self.jobs) > 1 else 0
        late = [place for place in begun if activity.late_s(place, now) > grace_s]
        if late and (late == begun or any(activity.has_loop[place] for place in late)):
            self._overdue = dict.fromkeys(late, "A call into C was holding the GIL.")
            self.kill()

    def kill_leftovers(self, place: int) -> None:
        """End what a held job has started, as soon as that harms no other job."""
        self._stuck_from[place] = 0
        self._has_leftovers = True
        self.kill_if_only_stuck()

    def kill_if_only_stuck(self) -> None:
        """End stuck jobs with their process, once its other jobs have ended."""
        now = time.monotonic()
        stuck = sum(at <= now for at in self._stuck_from.values())
        if not stuck or not self.is_ready or self.is_ending:
            return
        self.recycle(
            "it is killed with a cancelled or timed-out job,"
            " once its other jobs have ended"
        )
        if stuck == len(self.jobs):
            self.is_ending = True
            self.kill()

    async def _start(self) -> asyncio.subprocess.Process | Fork:
        self._socket, theirs = socket.socketpair()
        self._pipe_fd, their_pipe_fd = os.pipe()
        os.set_blocking(self._pipe_fd, False)
        with theirs, open(their_pipe_fd, "wb"), open(file_in_memory(), "r+b") as memory:
            memory.truncate(ipc.Activity.size(self._slots))
            self._activity = ipc.Activity(memory.fileno(), self._slots)
            shared = theirs.fileno(), memory.fileno(), their_pipe_fd
            if self._preloader:
                self._process = await self._preloader.fork(shared)
            else:
                self._process = await spawn(_MODULE, shared)

        self._reader, self._writer = await asyncio.open_connection(sock=self._socket)
        self._writer.write(
            ipc.frame((self._options, self._slots, [os.getcwd(), *sys.path]))
        )
        return self._process

    def _close_pipe(self) -> None:
        if self._pipe_fd is not None:
            os.close(self._pipe_fd)
            self._pipe_fd = None

    def _with_error(self, place: int, error: Exception) -> ipc.Assignment:
        began = self._activity.began[place]
        took_s = time.monotonic() - began if began else 0
        return replace(
            self.jobs[place], error=error, took_s=took_s, is_prefetched=False
        )

    def _kill_late(self) -> None:
        if self.is_ready:
            log.warning("%s has not exited within %g s: killing it", self, _EXIT_S)
            self.kill()

    async def _read(self) -> None:
        received = bytearray()
        with suppress(ConnectionError):
            while data := await self._reader.read(ipc.READ_BYTES):
                received += data
                while report := ipc.take_message(received):
                    # The report may free a job's ordering key. Wait until the killed
                    # process has exited, or the key's next job could overlap with it.
                    if self._is_killed:
                        await self._has_exited.wait()
                    if report == ipc.COLLECT:
                        self.collect()
                    elif type(report) is tuple:
                        self._pass_on(ipc.unflatten_done(report))
                    elif isinstance(report, ipc.Held):
                        self._held[report.report.place] = report.report
                    else:
                        self._pass_on(report)

    def _pass_on(self, report: ipc.Report) -> None:
        self._stalled_at = 0
        if isinstance(report, ipc.Ready) and self._process:
            self.has_loaded = True
            self.is_ready = self._process.returncode is None
            self.idle_since = time.monotonic()
        self._on_report(self, report)


async def _wait_for_group(group_id: int) -> None:
    """Wait until a killed process group has exited, so that the next job finds its
    locks and ports free."""
    deadline = time.monotonic() + _GROUP_EXIT_S
    with suppress(ProcessLookupError, PermissionError):
        while time.monotonic() < deadline:
            os.killpg(group_id, 0)
            await asyncio.sleep(_GROUP_POLL_S)

"""The worker's processes, and which of them runs a job.

Shared processes run many jobs at once. A job that may need a kill, or may have caused
a crash, gets an isolated process, which runs one at a time and is started on demand.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Protocol

from felixresp.tasks.errors import WorkerLost
from felixresp.tasks.execution import Delivery
from felixresp.tasks.outbox.running import RelayReport, RelayStatus
from felixresp.tasks.worker import ipc
from felixresp.tasks.worker.freezes import FreezeWatch
from felixresp.tasks.worker.ipc import Assignment
from felixresp.tasks.worker.job_log import label, log_long_run
from felixresp.tasks.worker.options import Options, log
from felixresp.tasks.worker.pool import placement
from felixresp.tasks.worker.pool.memory import MemoryBudget
from felixresp.tasks.worker.pool.oom_guard import guard_memory
from felixresp.tasks.worker.pool.preload import Preloader
from felixresp.tasks.worker.pool.process import KILLED, Process
from felixresp.tasks.worker.pool.quick_jobs import QuickJobs
from felixresp.tasks.worker.pool.short_jobs import ShortJobs

_RESTART_S = 1.0  # The shortest time from a process's start to its successor's.
_FAILED_START_S = 5.0
_FAILED_ISOLATION_S = 60.0
_IDLE_S = 300.0  # An isolated process ends after being idle for this long.
# The descriptors to budget for each process. One takes up to three, and half of the
# limit is kept for connections.
_FILES_EACH = 6
_STARTING_MAX = min(os.cpu_count() or 1, 8)
# The next poll goes out when this share of the prefetched jobs is left.
_REFILL_SHARE = 0.6


class PoolListener(Protocol):
    def on_finished(self, job: Assignment, report: ipc.Finished) -> None: ...

    def nack(self, job: Assignment) -> None: ...

    def on_taken_back(self, job: Assignment) -> None: ...

    def on_cancelled(self, job: Assignment) -> None: ...

    async def check_for_cancels(self, jobs: list[Assignment]) -> None: ...

    def on_free_slot(self) -> None: ...

    def fail(self, reason: str) -> None: ...


class Pool:
    def __init__(self, options: Options, listener: PoolListener) -> None:
        self._options = options
        self._listener = listener
        self.slots = options.processes * options.concurrency
        self.job_count = 0  # Jobs that have a slot, or are prefetched.
        self.app: ipc.Ready | None = None
        self.relay = RelayStatus()

        self._preloader = Preloader(options) if options.preload else None
        self._memory = MemoryBudget(self._preloader)
        self._guard: asyncio.Task[None] | None = None

        self._shared: list[Process] = []
        self._isolated: list[Process] = []
        # These two queues have the jobs that are not assigned to a process yet.
        self._to_share: deque[Assignment] = deque()
        # With a concurrency of 1, every job is alone anyway.
        self._to_isolate = deque() if options.concurrency > 1 else self._to_share
        self._timed_tasks: set[str] = set()  # The plain tasks that have a timeout.

        self._freeze_watch = FreezeWatch()
        self._quick_jobs = QuickJobs()
        queues = self._to_share, self._to_isolate
        self._short_jobs = ShortJobs(self, queues, self._quick_jobs)

        # When a process last loaded the application, or none needed to.
        self._loaded_at = time.monotonic()
        # A shared process has crashed, and none has loaded the application since.
        self._has_crashed = False
        # The last isolated process has failed to load the application.
        self._cannot_isolate = False
        self._has_warned = False
        self.is_draining = False
        self._is_closed = asyncio.Event()

    @property
    def running(self) -> int:
        return min(self.job_count, self.slots)

    def all_processes(self) -> list[Process]:
        return self._shared + self._isolated

    @property
    def processes(self) -> list[Process]:
        return [one for one in self.all_processes() if one.is_ready]

    @property
    def has_process(self) -> bool:
        """Whether jobs can run, or will once a recycled process is replaced."""
        is_intact = bool(self.app) and not self._has_crashed
        return is_intact or any(process.is_ready for process in self._shared)

    def may_have_pid(self, pid: int) -> bool:
        """Tell whether this may be a process whose exit status the pool awaits."""
        if self._preloader and self._preloader.pid == pid:
            return True
        return any(each.may_have_pid(pid) for each in self.all_processes())

    def room(self, prefetch: int = 0) -> int:
        """Return how many jobs to claim, if ``prefetch`` may wait for a slot."""
        unclaimed = self.slots - self.job_count
        # A job without a process gets a slot only if no further jobs overtake it.
        may_prefetch = prefetch and not (self._to_share or self._to_isolate)
        if may_prefetch and any(process.takes_jobs for process in self._shared):
            return unclaimed + prefetch
        return min(sum([process.free_slots for process in self._shared]), unclaimed)

    def expects_room(self, prefetch: int) -> bool:
        """Tell whether a backlog's next poll had better wait for more jobs to end."""
        in_slots = 0 if self._quick_jobs.are_running else self.slots
        return self.job_count > in_slots + prefetch * _REFILL_SHARE

    def open(self, tasks: asyncio.TaskGroup) -> None:
        self._tasks = tasks
        if self._options.oom_guard:
            self._guard = tasks.create_task(guard_memory(self._oom_candidates))
        self.assign_and_wake()

    def run(self, jobs: list[Assignment]) -> None:
        self.job_count += len(jobs)
        for job in jobs:
            self._queue_for(job).append(job)
        self._assign()
        if jobs and jobs[0].is_prefetched:
            self._short_jobs.watch()

    def cancel(self, stream: str, codes: Mapping[str, int]) -> None:
        """Pass on a heartbeat's CANCELLED or KILLED, by entry ID."""

        def code_of(job: Delivery) -> int | None:
            return codes.get(job.entry_id) if job.stream == stream else None

        for process in self.all_processes():
            for place, job in process.jobs.items():
                if code := code_of(job.delivery):
                    process.cancel(place, kill=code == ipc.KILLED)
        self._short_jobs.watch()

        for queue in self._to_share, self._to_isolate:
            for job in list(queue):
                if code_of(job.delivery):
                    queue.remove(job)
                    self._drop_cancelled(job)

    def announce_shutdown(self) -> None:
        self.is_draining = True
        self._short_jobs.give_back_all()

        # Nack the jobs with a timeout that still wait for a process, so that another
        # worker can start them now.
        for _ in range(len(self._to_isolate)):
            job = self._to_isolate.popleft()
            if job.delivery.task in self._timed_tasks and not job.error:
                self._give_back(job)
            else:
                self._to_isolate.append(job)
        for process in self.processes:
            process.tell(ipc.SHUTDOWN)

    def close(self) -> None:
        """End all processes, and give back their jobs."""
        self._is_closed.set()
        if self._guard:
            self._guard.cancel()
        if self._preloader:
            self._preloader.close()
        for process in self.all_processes():
            process.end()
        self._assign()

    async def wait_closed(self) -> None:
        """End the preloading process, once all others have ended."""
        if self._preloader:
            await self._preloader.wait_closed()

    def untimed_runs(self, least_s: float) -> list[tuple[Process, Assignment, float]]:
        """Return the jobs without a timeout that have run for at least ``least_s``,
        each with its process and its running time."""
        return [
            (process, job, took_s)
            for process in self.all_processes()
            for place, job in process.jobs.items()
            if (took_s := process.untimed_s(place)) >= least_s
        ]

    def check(self) -> None:
        """End processes that are stuck or not needed. Call this twice a second."""
        now = time.monotonic()
        limit_s = self._options.start_timeout
        # An isolated process may hold a port or memory that a shared one needs to
        # start.
        is_in_the_way = now - self._loaded_at > 2 * _FAILED_START_S
        for process in self.all_processes():
            process.collect()
            process.check()
            process.kill_if_only_stuck()
            if not process.has_loaded and now - process.began > limit_s:
                process.kill()
            is_idle = process.is_ready and process.is_isolated and not process.jobs
            if is_idle and (is_in_the_way or now - process.idle_since > _IDLE_S):
                process.end()

        serving = [process for process in self._shared if not process.is_recycled]
        if not serving or any(process.is_ready for process in serving):
            self._loaded_at = now
        elif now - self._loaded_at > limit_s:
            text = f"no process has loaded {self._options.app} for {limit_s:g} s"
            self._listener.fail(f"{text}: correct it, or raise --start-timeout")

        self.assign_and_wake()

    def pulse(self) -> None:
        """Show the processes that the supervisor runs. Call this every PULSE_S."""
        self._freeze_watch.note_pulse()
        for process in self.processes:
            process.show_pulse(self._freeze_watch)

    # --- jobs

    def _assign(self) -> None:
        """Assign the waiting jobs, and start the processes that are missing."""
        if self._is_closed.is_set():
            for queue in self._to_share, self._to_isolate:
                while queue:
                    self._give_back(queue.popleft())

        if self._cannot_isolate:
            self._lend_shared_processes()
        has_isolated_jobs = self._to_isolate and self._to_isolate is not self._to_share
        if self._to_share:
            # Prefetched jobs could take every slot, so leave some for isolated jobs.
            unused = self._unused_slots()
            kept = min(len(self._to_isolate), unused // 2) if has_isolated_jobs else 0
            self._place(self._to_share, self._shared, unused - kept)

        if self._to_share or not (self.is_draining or self._is_closed.is_set()):
            serving = sum(not process.is_recycled for process in self._shared)
            for _ in range(self._options.processes - serving):
                self._start(self._shared)

        if has_isolated_jobs:
            slow = self._place(self._to_isolate, self._isolated, self._unused_slots())
            wanted = min(len(self._to_isolate) + slow, self._unused_slots())
            while self._needs_isolated_process(wanted):
                self._start(self._isolated)

    def _unused_slots(self) -> int:
        processes = self.all_processes()
        return self.slots - sum([process.used_slots for process in processes])

    def _place(
        self, jobs: deque[Assignment], processes: list[Process], slots: int
    ) -> int:
        slow = placement.place(jobs, processes, slots, self._quick_jobs)
        if self._quick_jobs.are_running:
            self._short_jobs.watch()
        return slow

    def _lend_shared_processes(self) -> None:
        """Let idle shared processes each run one job that must run alone."""
        for process in self._shared:
            if self._to_isolate and process.free_slots and not process.jobs:
                process.grant_slot()
                process.assign(replace(self._to_isolate.popleft(), is_alone=True))
                process.flush()

    def _release(self, process: Process, place: int) -> Assignment:
        job = process.release(place)
        self._quick_jobs.forget(job)
        return job

    def _give_back(self, job: Assignment) -> None:
        self.job_count -= 1
        self._listener.nack(job)

    def _drop_cancelled(self, job: Assignment) -> None:
        self.job_count -= 1
        self._listener.on_cancelled(job)

    def _isolate(self, job: Assignment, *, first: bool = False) -> None:
        """Start a job again, in a process of its own."""
        if job.is_cancelled:
            self._drop_cancelled(job)
        elif first:
            self._to_isolate.appendleft(job)
        else:
            self._to_isolate.append(job)

    def _on_report(self, process: Process, report: ipc.Report) -> None:  # noqa: PLR0912 - by kind
        if isinstance(report, ipc.Finished):
            self.job_count -= 1
            job = self._release(process, report.place)
            self._quick_jobs.note_end(report)
            self._listener.on_finished(job, report)
            if not (self._to_share or self._to_isolate or process.is_recycled):
                return
        elif isinstance(report, ipc.Failed):
            process.failed[report.report.place] = report.report
            return
        elif isinstance(report, ipc.Isolate):
            self._timed_tasks.add(process.jobs[report.place].delivery.task)
            self._isolate(self._release(process, report.place))
            self._short_jobs.watch()
        elif isinstance(report, ipc.Stale):
            self._on_stale(process, report.places)
        elif isinstance(report, ipc.Overdue) and report.is_abandoned:
            self._on_abandoned(process, report)
        elif isinstance(report, ipc.Overdue):
            process.kill_overdue(report.place, report.stack)
        elif isinstance(report, ipc.LongRun):
            log_long_run(report)
        elif isinstance(report, ipc.CutShort):
            process.kill_leftovers(report.place)
        elif isinstance(report, ipc.Recycle):
            process.recycle(report.reason)
            process.revoke_waiting()
        elif isinstance(report, RelayReport):
            self.relay.note(report)
        else:
            self._on_ready(process, report)

        if process.is_recycled and not process.jobs:
            process.end()
        self.assign_and_wake()

    def _on_ready(self, process: Process, report: ipc.Ready) -> None:
        if self.app is None:
            self.app = report
        process.show_pulse(self._freeze_watch)
        self._loaded_at = time.monotonic()
        if process.is_isolated:
            self._cannot_isolate = False
        else:
            self._has_crashed = False
        if self.is_draining:
            process.tell(ipc.SHUTDOWN)

    def _on_stale(self, process: Process, places: list[int]) -> None:
        self.pulse()  # Until the next pulse, new jobs would be stale too.
        for place in places:
            job = self._release(process, place)
            if job.is_cancelled:
                self._drop_cancelled(job)
            else:
                self._give_back(job)

    def _on_abandoned(self, process: Process, report: ipc.Overdue) -> None:
        process.recycle("an async job has ignored its cancellation")
        if report.place in process.failed:
            self._finish_without_hooks(process, report.place)
        else:
            note = f"It ignored its cancellation. Stack:\n{report.stack}"
            self._isolate(process.timeout_of(report.place, note))
            self._release(process, report.place)

    def _finish_without_hooks(self, process: Process, place: int) -> None:
        report = process.failed[place]
        job = self._release(process, place)
        text = "%s failed (%s), and its failure hooks were cut short"
        log.error(text, label(job.delivery), report.outcome)
        self.job_count -= 1
        self._listener.on_finished(job, report)

    def _take_over_jobs(self, process: Process, how: str) -> None:
        """Settle or restart the jobs of an ended process.

        A job is blamed for the end only if it was alone in the process.
        """
        process.note_begun_jobs()
        culprit = process.culprit(how)
        for place in list(process.failed):
            self._finish_without_hooks(process, place)

        if culprit:
            (job,) = process.jobs.values()
            if job.error:
                # The process was only running the hooks of a failed job, and died too.
                self._give_back(job)
            else:
                self._isolate(culprit, first=True)
        elif self._is_closed.is_set():
            for place, job in process.jobs.items():
                if process.has_begun(place) and not job.is_cancelled:
                    text = "%s was interrupted by the shutdown, and will run again"
                    log.warning(text, label(job.delivery))
                self._give_back(job)
        else:
            if count := sum(not job.is_cancelled for job in process.jobs.values()):
                text = "starting the %d jobs of %s again, each alone"
                log.warning(text, count, process)
            for job in process.jobs.values():
                if not job.is_cancelled:
                    text = "%s starts again: its process %s"
                    log.warning(text, label(job.delivery), how)
                # The job must run alone now, so it may neither wait nor be given back.
                job.is_prefetched = False
                self._isolate(job)

        for place in list(process.jobs):
            self._release(process, place)

    def unassign(self, process: Process, jobs: list[Assignment]) -> None:
        """Take unstarted jobs from a process, and queue them first for another."""
        for job in reversed(jobs):
            self._release(process, job.place)
            if job.is_cancelled:
                self._drop_cancelled(job)
            else:
                self._queue_for(job).appendleft(job)

        if process.is_ready and process.is_recycled and not process.jobs:
            process.end()
        self._short_jobs.watch()

    def give_back_waiting(self, job: Assignment) -> None:
        self.job_count -= 1
        self._listener.on_taken_back(job)

    def _queue_for(self, job: Assignment) -> deque[Assignment]:
        needs_kill = job.delivery.task in self._timed_tasks or _was_killed(job.delivery)
        return self._to_isolate if needs_kill else self._to_share

    # --- processes

    def assign_and_wake(self) -> None:
        self._assign()
        self._listener.on_free_slot()

    def _needs_isolated_process(self, wanted: int) -> bool:
        """Tell whether to start one more, if ``wanted`` jobs could use one."""
        usable = [process for process in self._isolated if not process.is_recycled]
        starting = sum(not process.has_loaded for process in usable)
        if starting >= min(wanted, _STARTING_MAX) or len(usable) >= self.slots:
            return False

        has_memory = self._memory.allows(self.processes, starting + 1)
        has_files = len(usable) < os.sysconf("SC_OPEN_MAX") // _FILES_EACH
        if not usable or (has_memory and has_files):
            return True

        if not self._has_warned:
            self._has_warned = True
            text = "%s allows no more than %d isolated processes: jobs wait"
            log.warning(text, "ulimit -n" if has_memory else "memory", len(usable))
        return False

    def _oom_candidates(self) -> dict[int, Process]:
        """Return what ``--oom-guard`` may kill: nothing while no job runs."""
        processes = self.all_processes() if self.job_count else []
        return {pid: process for process in processes if (pid := process.pid)}

    def _start(self, processes: list[Process]) -> None:
        process = Process(
            self._options,
            self._on_report,
            is_isolated=processes is self._isolated,
            preloader=self._preloader,
        )
        processes.append(process)
        self._tasks.create_task(self._run_process(processes, process))

    async def _run_process(self, processes: list[Process], process: Process) -> None:
        """Run a process until it ends, then deal with its jobs and replace it."""
        how = await process.run()
        self.unassign(process, process.untouched_jobs())
        if len(process.jobs) > 1 and not process.is_ending:
            # These jobs will start again, so first learn which of them are cancelled.
            await self._listener.check_for_cancels(list(process.jobs.values()))
        self._take_over_jobs(process, how)
        if not (process.is_ending or process.is_overdue):
            await self._after_crash(process, how)
        processes.remove(process)
        self.assign_and_wake()

    async def _after_crash(self, process: Process, how: str) -> None:
        """Log a crash, and wait until the process may have a successor."""
        if not (process.has_loaded or self.app):
            self._listener.fail(f"cannot load {self._options.app}: its process {how}")
            return

        log.error("%s %s", process, how)
        if not process.is_isolated:
            self._has_crashed = True
            pause_s = _RESTART_S if process.has_loaded else _FAILED_START_S
        elif process.has_loaded:
            pause_s = 0
        else:
            if not self._cannot_isolate:
                text = "cannot load %s once more: jobs that must run alone wait for"
                log.warning(f"{text} an idle process", self._options.app)
            self._cannot_isolate = True
            pause_s = _FAILED_ISOLATION_S

        self._assign()
        with suppress(TimeoutError):
            left_s = process.began + pause_s - time.monotonic()
            await asyncio.wait_for(self._is_closed.wait(), left_s)


def _was_killed(job: Delivery) -> bool:
    """Tell whether the job's last attempt has ended its process.

    That may have been in another worker, so only the stored reason shows it.
    """
    return job.last_reason.startswith(WorkerLost.__name__) or KILLED in job.last_reason

"""Which process gets a job, and when the pool starts another."""

import os
import time
from collections import deque
from types import SimpleNamespace

import pytest

from felixresp.system.memory_file import file_in_memory
from felixresp.tasks.execution import Delivery
from felixresp.tasks.worker.ipc import Activity, Assignment
from felixresp.tasks.worker.options import Options
from felixresp.tasks.worker.pool import Pool
from felixresp.tasks.worker.pool.placement import place
from felixresp.tasks.worker.pool.process import Process
from felixresp.tasks.worker.pool.quick_jobs import QuickJobs

OPTIONS = Options("shop", concurrency=2)


def ready_process(*, is_isolated):
    """Return the supervisor's side of a process, without starting one."""
    process = Process(OPTIONS, print, is_isolated=is_isolated)
    with open(file_in_memory(), "r+b") as memory:
        os.ftruncate(memory.fileno(), Activity.size(2))
        process._activity = Activity(memory.fileno(), 2)
    process._activity.tick[0] = time.monotonic()
    process._writer = SimpleNamespace(write=len)
    process.is_ready = process.has_loaded = True
    return process


def new_job(*, is_prefetched):
    delivery = Delivery("q", "q", "1-0", {"task": "t"}, 1, "receipt", "")
    return Assignment(delivery, time.monotonic(), is_prefetched)


def test_after_a_revocation_a_process_gets_no_job_until_it_runs_again():
    process = ready_process(is_isolated=False)
    place(deque([new_job(is_prefetched=True)]), [process], 2, QuickJobs())
    process.revoke_waiting()
    jobs = deque([new_job(is_prefetched=False)])

    place(jobs, [process], 1, QuickJobs())
    assert len(jobs) == 1

    process._activity.tick[0] = time.monotonic() + 1
    place(jobs, [process], 1, QuickJobs())
    assert not jobs


@pytest.mark.parametrize("is_prefetched", [False, True])
def test_an_isolated_job_is_quick_only_if_it_is_prefetched(is_prefetched):
    quick, job = QuickJobs(), new_job(is_prefetched=is_prefetched)
    quick._average_s["t"] = 0

    place(deque([job]), [ready_process(is_isolated=True)], 1, quick)

    assert job.is_quick == is_prefetched


@pytest.mark.parametrize(("count", "is_needed"), [(1, True), (2, False)])
def test_there_is_at_most_one_isolated_process_for_each_slot(count, is_needed):
    pool = Pool(OPTIONS, None)
    pool._isolated += [ready_process(is_isolated=True) for _ in range(count)]

    assert pool._needs_isolated_process(wanted=1) == is_needed

"""Quick jobs move in batches, and one that only seemed quick harms no other."""

import pytest

from tests.support.waiting import WAIT_S, until
from tests.tasks.worker.conftest import dead_letters
from tests.tasks.worker.pool.quick import SLOTS, app, work

pytestmark = pytest.mark.slow


@pytest.fixture
def backlog(start, server, client):
    """Enqueues jobs in one transaction, for a worker that takes them all for quick."""

    def backlog(names, check_s=0.01, long_s=1000):
        before = (
            "from felixresp.tasks.worker.pool import quick_jobs, short_jobs\n"
            f"quick_jobs._QUICK_S = 1000; quick_jobs._LONG_S = {long_s}\n"
            f"short_jobs._CHECK_S = {check_s}"
        )
        start(app=f"{work.func.__module__}:app", before=before)
        app.url = server.url
        work.enqueue("first").result(WAIT_S)
        with client.pipeline() as pipe:
            for name in names:
                pipe.xadd("default", {"task": work.name, "args": f'["{name}"]'})
            return [work.get_result(entry_id) for entry_id in pipe.execute()]

    yield backlog
    app.close()


def starts(directory):
    return (directory / "starts").read_text().split()


def test_quick_jobs_share_a_thread_but_no_context(backlog):
    jobs = backlog(["a"] * 4, check_s=1000)

    assert len({job.result(WAIT_S) for job in jobs}) == 1


def test_jobs_that_only_seemed_quick_run_at_the_same_time(backlog):
    jobs = backlog(["meet"] * SLOTS)

    assert len({job.result(WAIT_S) for job in jobs}) == SLOTS


def test_a_job_that_hangs_holds_up_neither_its_batch_nor_the_polls(backlog):
    _, *others = backlog(["hang"] + ["a"] * 3 * SLOTS)

    assert all(job.result(WAIT_S) for job in others)


def test_a_process_with_a_long_job_gets_no_batch(backlog, tmp_path):
    backlog(["hang"], long_s=0, check_s=1000)
    until(lambda: "hang" in starts(tmp_path))
    app.enqueue_many(work.prepare("hang") for _ in range(4))

    until(lambda: starts(tmp_path).count("hang") == 5)


def test_a_batch_is_no_larger_than_the_free_slots(backlog, client, tmp_path):
    quick = backlog(["a"] * 50 + ["hang"] * 50)[:50]

    assert all(job.result(WAIT_S) for job in quick)
    until(lambda: starts(tmp_path).count("hang") == SLOTS)
    assert client.xpending("default", "workers")["pending"] == SLOTS


def test_a_crash_repeats_no_other_job_of_its_batch(backlog, client, tmp_path):
    before, _, after = backlog(["before", "crash", "after"], check_s=1000)

    assert all(job.result(WAIT_S) for job in (before, after))
    assert "WorkerLost" in dead_letters(client, 1)[0]["reason"]
    assert starts(tmp_path).count("before") == starts(tmp_path).count("after") == 1

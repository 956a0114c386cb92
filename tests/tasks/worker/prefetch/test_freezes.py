"""A thawed worker starts no job that it had claimed before its freeze."""

import os
import signal

import pytest

from tests.support.waiting import until
from tests.tasks.worker.prefetch.conftest import SLOTS, WARM_UP, numbered
from tests.tasks.worker.prefetch.short import coroutine, plain

pytestmark = pytest.mark.slow

# Each process of a worker runs this. The clock is 10 s ahead once "thawed" exists.
_JUMPING_CLOCK = """
import os, time
real = time.{0}
time.{0} = lambda *clock: real(*clock) + 10 * os.path.exists("thawed")
"""


@pytest.fixture
def start_freezable(backlog, tmp_path, monkeypatch):
    def start_freezable(clock):
        folder = tmp_path / "clock"
        folder.mkdir()
        (folder / "sitecustomize.py").write_text(_JUMPING_CLOCK.format(clock))
        with monkeypatch.context() as patch:
            patch.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)
            return backlog.start("--queues=default", fork=False)

    return start_freezable


def finish_elsewhere(client):
    """Remove all jobs, as another worker does once the claims have expired."""
    client.xdel("default", *(id_ for id_, _ in client.xrange("default")))


@pytest.mark.parametrize(
    "clock", ["monotonic", "clock_gettime"], ids=["pause", "sleep"]
)
@pytest.mark.parametrize("task", [plain, coroutine], ids=["def", "async"])
def test_a_process_that_thaws_first_starts_no_waiting_job(
    backlog, start_freezable, client, tmp_path, task, clock
):
    names = numbered(500)
    backlog.add(task, WARM_UP + ["gate"] * SLOTS + names)
    worker = start_freezable(clock)
    assert backlog.wait_until_stuck("gate", left=SLOTS + 500) > 0

    worker.process.send_signal(signal.SIGSTOP)
    finish_elsewhere(client)
    (tmp_path / "thawed").touch()
    backlog.open_gate()
    until(lambda: worker.log.count(" done") >= len(WARM_UP) + SLOTS)
    worker.process.send_signal(signal.SIGCONT)
    backlog.add(task, ["new"])
    until(lambda: "new" in backlog.starts())

    assert not set(names) & set(backlog.starts())


def test_a_job_whose_reply_waited_in_the_socket_does_not_start(
    backlog, start_freezable, client, tmp_path
):
    worker = start_freezable("clock_gettime")  # After a pause the poll may time out.

    def freeze_with_a_claim():
        worker.process.send_signal(signal.SIGCONT)
        until(lambda: client.info("clients")["blocked_clients"] == 1)
        worker.process.send_signal(signal.SIGSTOP)
        os.waitpid(worker.process.pid, os.WUNTRACED)
        backlog.add(plain, ["old"])
        is_claimed = bool(backlog.held())  # The poll may just have timed out.
        finish_elsewhere(client)
        return is_claimed

    until(freeze_with_a_claim)
    (tmp_path / "thawed").touch()
    worker.process.send_signal(signal.SIGCONT)
    backlog.add(plain, ["new"])
    until(lambda: "new" in backlog.starts())
    assert worker.stop() == 0

    assert backlog.starts() == ["new"]

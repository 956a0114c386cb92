"""Search, workers and cron when another server takes over in PostgreSQL."""

import pytest
from redis import Redis

from felixresp.client.round_trips import run_trips
from felixresp.tools.queries.reports.cron import read_cron_page
from felixresp.tools.queries.reports.search import JobSearch
from felixresp.tools.queries.reports.workers import read_workers
from tests.released.test_upgrade import last  # noqa: F401 (a fixture)
from tests.support.postgresql import store_flags
from tests.support.server_process import HOST, ServerProcess

pytestmark = pytest.mark.slow


def work(ask):
    """Leave one job running, cancel another that runs, and run a schedule."""
    ask("XGROUP CREATE q g 0 MKSTREAM")
    ask("XADD q 1-0 task t id kept")
    ask("XADD q 2-0 task t id revoked")
    ask("XPOLL q g ann COUNT 2")
    assert ask("XJOB REVOKE q g 2-0") == 1
    ask("XCRON SET q nightly @yearly FIELDS task t")
    ask("XCRON RUN q nightly")


def schedule(ask):
    (row,) = read_cron_page(ask("XCRON OVERVIEW"), 10).schedules
    return row.last, row.next


def states(ask, id_):
    search = JobSearch(id_, 10)
    while not search.is_done:
        run_trips(search.step(), lambda sent: [ask(*one) for one in sent])
    return [one.job.state for one in search.jobs]


@pytest.mark.parametrize("end", ["terminate", "kill"])
def test_the_last_release_takes_over_and_hands_back(last, database, tmp_path, end):  # noqa: F811
    """After a stop it reads a checkpoint's records, and after a kill the journal."""
    arguments = tmp_path, *store_flags(database)
    with (
        ServerProcess.start(*arguments) as first,
        ServerProcess.start(*arguments, wrapper=last) as old,
        Redis(HOST, first.port, protocol=2) as client,
        Redis(HOST, old.port, protocol=2) as at_old,
    ):
        work(client.execute_command)
        before = schedule(client.execute_command)
        listed = client.execute_command("XCRON LIST q")
        getattr(first, end)()

        assert at_old.execute_command("XCRON LIST q") == listed
        assert at_old.xlen("q") == 2
        with (
            ServerProcess.start(*arguments) as new,
            Redis(HOST, new.port, protocol=2) as at_new,
        ):
            old.kill()
            ask = at_new.execute_command
            assert before[0]
            assert schedule(ask) == before
            assert states(ask, b"kept") == ["waiting"]
            ask("XPOLL q g bob COUNT 1")
            (worker,) = read_workers([ask("XWORKERS GET 5 ann bob")], 5)
            assert (worker.name, worker.jobs[0].id) == (b"bob", b"1-0")
            assert states(ask, b"revoked") == []

"""After XNACK UNSTARTED an entry counts as never delivered, unless its job has run."""

import pytest
import redis

from felixresp.engine.groups.stored.eviction import evict
from tests.commands.driver import Driver
from tests.simulation.scheduling.node import Node
from tests.support.postgresql import store_flags
from tests.support.replies import as_dict
from tests.support.server_process import ServerProcess

POLL = "XPOLL s g ann COUNT 1"
RETURN = "XNACK s g SILENT IDS 1 {id} UNSTARTED"
SILENT = "XNACK s g SILENT IDS 1 {id}"
# The clock stands still, so no time tells these deliveries from a first one.
EARLIER_DELIVERIES = {
    "silent": [SILENT],
    "interrupted": [f"{SILENT} RETRYCOUNT 0"],
    "failed": ["XNACK s g FAIL IDS 1 {id} DELAY 0"],
    "uncounted failure": ["XNACK s g FAIL IDS 1 {id} DELAY 0 RETRYCOUNT 0"],
    "suspended": [f"{SILENT} DELAY 1000 SUSPEND", "XJOB RUN s g {id}"],
    "lost": ["XGROUP DELCONSUMER s g ann"],
    "redriven": ["XNACK s g FATAL IDS 1 {id}", "XDLQ REDRIVE s g {id}"],
    "finished": ["XACK s g {id}", f"{SILENT} FORCE"],
    "mode redis": [
        "XGROUP CONFIG SET s g mode redis",
        SILENT,
        "XGROUP CONFIG SET s g mode lease",
    ],
    "beyond the history": [SILENT] + [POLL, RETURN] * 20,
}


class Job:
    """A unique job, which is claimed at first."""

    def __init__(self, driver):
        self.driver = driver
        self.id = ""
        self.run("XGROUP CREATE s g 0 MKSTREAM", "XCFGSET s UNIQUE-FIELD u")
        self.id = self.run("XADD s * u a k key")
        self.run(POLL)

    def run(self, *lines):
        return [self._send(line.format(id=self.id)) for line in lines][-1]

    def _send(self, line):
        if isinstance(self.driver, Node):  # Only its ``call`` writes the journal.
            return self.driver.call(*line.split())
        return self.driver.show(line)

    def absorbs(self):
        return self.run("XADD s * u a") == self.id

    def cancel(self):
        return self.run("XDELEX s UNDELIVERED g DELREF IDS 1 {id}") == [1]


@pytest.fixture
def job():
    return Job(Driver())


@pytest.mark.parametrize("returns", [1, 20])
def test_it_absorbs_a_duplicate_and_can_be_cancelled(job, returns):
    assert job.run(RETURN, *[POLL, RETURN] * (returns - 1)) == 1

    assert job.absorbs()
    assert job.cancel()
    assert (job.run("XLEN s"), job.run("XPENDING s g")[0]) == (0, 0)


@pytest.mark.parametrize("again", [[], [POLL, RETURN]], ids=["once", "returned"])
@pytest.mark.parametrize("earlier", EARLIER_DELIVERIES)
def test_a_job_that_may_have_run_stays_delivered(job, earlier, again):
    job.run(*EARLIER_DELIVERIES[earlier], *again)

    assert as_dict(job.run("XJOB GET s g {id}"))["state"] == "waiting"
    assert not job.cancel()
    assert not job.absorbs()


@pytest.mark.parametrize("ending", [[], [SILENT]], ids=["claimed", "silent"])
def test_the_next_delivery_counts(job, ending):
    job.run(RETURN, POLL, *ending)

    assert not job.cancel()
    assert not job.absorbs()


def test_the_next_delivery_is_the_first_attempt_and_no_retry(job):
    job.run(RETURN)
    assert as_dict(job.run("XEXPLAIN s g {id}"))["history"] == []

    ((_, _, claim),) = job.run(POLL)

    assert as_dict(claim)["attempts"] == 1
    assert job.driver.keyspace.ledger.counts["entries_retried"] == 0


def test_its_value_is_remembered_while_it_is_claimed(job):
    job.run(*(f"XADD s * u other{number}" for number in range(50)), RETURN)

    assert job.absorbs()


def test_an_urgent_job_of_its_key_goes_first(job):
    job.run("XGROUP CONFIG SET s g key-field k priority-field p")
    urgent_id = job.run("XADD s * k key p 9")
    assert not job.run(POLL)

    job.run(RETURN)

    assert [id_ for id_, *_ in job.run(POLL)] == [urgent_id]


def test_a_cancel_frees_its_key(job):
    job.run("XGROUP CONFIG SET s g key-field k")
    next_id = job.run("XADD s * k key")
    job.run(RETURN)

    assert job.cancel()
    assert [id_ for id_, *_ in job.run(POLL)] == [next_id]


@pytest.mark.parametrize(
    "words",
    [
        "FAIL IDS 1 1-0",
        "FATAL IDS 1 1-0",
        "SILENT IDS 1 1-0 DELAY 0",
        "SILENT IDS 1 1-0 DELAY 5 SUSPEND",
        "SILENT IDS 1 1-0 REASON why",
        "SILENT IDS 1 1-0 RETRYCOUNT 0",
        "SILENT IDS 1 1-0 FORCE",
    ],
)
def test_it_goes_only_with_a_plain_silent(job, words):
    error = job.driver.error(f"XNACK s g {words} UNSTARTED")

    assert error == "ERR UNSTARTED needs SILENT, and no other option than CONSUMER"


def test_it_applies_only_to_the_named_consumers_claim(job):
    assert job.run(f"{RETURN} CONSUMER bob") == 0
    assert job.run(f"{RETURN} CONSUMER ann") == 1
    assert job.cancel()


def test_mode_redis_lacks_the_option(job):
    job.run("XGROUP CONFIG SET s g mode redis")

    error = job.driver.error(RETURN.format(id=job.id))

    assert error == "ERR Unrecognized XNACK option 'UNSTARTED'"


@pytest.mark.parametrize("nack", [RETURN, SILENT], ids=["unstarted", "silent"])
@pytest.mark.parametrize("how", ["crash", "restart", "eviction", "dump"])
def test_the_difference_is_stored(tmp_path, how, nack):
    node = Node(tmp_path, 100)
    job = Job(node)
    job.run(nack)

    if how == "dump":
        node.run([b"RESTORE", b"s", b"0", node.run("DUMP s"), b"REPLACE"])
    elif how == "eviction":
        node.restart()
        evict(node.keyspace.get(0, b"s").groups[b"g"])
    else:
        getattr(node, how)()

    assert (job.absorbs(), job.cancel()) == (nack == RETURN, nack == RETURN)


@pytest.mark.parametrize("ack", ["XACK s g {id}", "XACKADD s g {id} s f v"])
def test_the_ack_of_a_delivery_that_a_crash_lost_loses_no_duplicate(tmp_path, ack):
    node = Node(tmp_path, 100)
    job = Job(node)
    job.run(RETURN, POLL)
    node.crash()
    assert job.absorbs()

    assert not job.run(ack)
    assert [id_ for id_, *_ in job.run(POLL)] == [job.id]


@pytest.mark.parametrize("end", [ServerProcess.terminate, ServerProcess.kill])
def test_postgresql_stores_the_difference(tmp_path, database, end):
    with ServerProcess.start(tmp_path, *store_flags(database)) as server:
        with redis.Redis(port=server.port, protocol=2) as client:
            client.execute_command("XGROUP CREATE s g 0 MKSTREAM")
            for id_, nack in ("1-0", RETURN), ("2-0", SILENT):
                client.execute_command(f"XADD s {id_} f v")
                client.execute_command("XPOLL s g ann")
                client.execute_command(nack.format(id=id_))
            client.execute_command(RETURN.format(id="1-0"))
        end(server)

    with (
        ServerProcess.start(tmp_path, *store_flags(database)) as server,
        redis.Redis(port=server.port, protocol=2) as client,
    ):
        assert client.execute_command("XDELEX s UNDELIVERED g IDS 2 1-0 2-0") == [1, 2]

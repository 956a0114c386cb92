"""A job's name, steps and early signals do not expire while the job can still run."""

from __future__ import annotations

import pytest

from felixresp.engine.keys.job_keys import RECHECK_MS
from felixresp.job_format import name_key, side_key
from tests.commands.driver import Driver

DAY_MS = 86_400_000


class Queue:
    """A task queue, whose keys get an expiry of a second."""

    def __init__(self, driver, key="mail"):
        self.driver, self.key = driver, key
        driver.script(f"XGROUP CREATE {key} workers 0 MKSTREAM")
        driver.script(f"XCFGSET {key} DUE-FIELD run_after")

    def add(self, job_id, delay_ms=0):
        """Add a named job, and return its entry ID or ticket."""
        note = f"'{job_id} scheduled'" if delay_ms else job_id
        fields = f"task t id {job_id} once {job_id}"
        fields += f" run_after +{delay_ms}" if delay_ms else ""
        add = f"XADDONCE {self.key} {self.name(job_id)} 1000 {note} * {fields}"
        return self.driver.show(add).split()[0]

    def name(self, job_id):
        return name_key(self.key, b"t", job_id.encode())

    def store(self, name, field, value):
        key = side_key(self.key, name)
        self.driver.script(f"HSET {key} {field} {value}\nPEXPIRE {key} 1000")

    def poll(self):
        ((entry_id, *_),) = self.driver.show(f"XPOLL {self.key} workers w COUNT 1")
        return entry_id

    def keys_after(self, ms):
        """Move the clock, let every check end, and return the other keys."""
        driver = self.driver
        driver.wall_ms += ms
        for _ in range(100):
            driver.keyspace.expire_due(driver.wall_ms, load=self._load)
            driver.pass_time(1)
        return set(driver.show("KEYS *")) - {self.key}

    def _load(self, missing):
        self.driver.server.load(missing)
        return True


@pytest.fixture(params=["mail", "mail:{3}", "{mail}"])
def queue(request, driver: Driver):
    return Queue(driver, request.param)


STATES = {
    "waiting": "",
    "running": "XPOLL KEY workers w",
    "retrying": "XPOLL KEY workers w\nXNACK KEY workers FAIL IDS 1 ENTRY DELAY 1000",
    "dead": "XPOLL KEY workers w\nXNACK KEY workers FATAL IDS 1 ENTRY",
    "redriven": "XPOLL KEY workers w\nXNACK KEY workers FATAL IDS 1 ENTRY\n"
    "XDLQ REDRIVE KEY workers ALL",
}


@pytest.mark.parametrize("delay_ms", [0, 1])
@pytest.mark.parametrize("state", STATES)
def test_keys_last_as_long_as_their_job(driver, queue, state, delay_ms):
    queue.add("a", delay_ms)
    driver.pass_time(1)
    ((entry_id, _),) = driver.show(f"XRANGE {queue.key} - +")
    driver.script(STATES[state].replace("KEY", queue.key).replace("ENTRY", entry_id))
    queue.store("result:a:steps", "entry", entry_id)
    queue.store("result:a:steps:children", "0", "outcome")

    assert len(queue.keys_after(40 * DAY_MS)) == 3
    assert driver.show(f"PTTL {queue.name('a')}") > 0

    driver.script(f"XDELEX {queue.key} DELREF IDS 1 {entry_id}")
    assert driver.show(f"GET {queue.name('a')}") is None
    assert queue.keys_after(RECHECK_MS) == set()
    assert driver.keyspace.databases[0].job_entries == {}


def test_a_scheduled_job_keeps_its_name_and_signal_until_it_ends(driver, queue):
    queue.add("a", 40 * DAY_MS)
    queue.store("result:a:steps", "signal:go", "7")
    queue.store("result:other:steps", "signal:go", "7")
    kept = {queue.name("a"), side_key(queue.key, "result:a:steps")}

    assert queue.keys_after(39 * DAY_MS) == kept
    assert queue.keys_after(2 * DAY_MS) == kept
    assert queue.keys_after(2 * DAY_MS) == kept
    driver.script(f"XACK {queue.key} workers {queue.poll()}")

    assert queue.keys_after(RECHECK_MS) == set()


def test_an_overdue_name_is_free_as_soon_as_its_job_has_ended(driver, queue):
    first = queue.add("a")
    queue.keys_after(DAY_MS)
    assert queue.add("a") == first
    driver.script(f"XACK {queue.key} workers {queue.poll()}")

    assert queue.add("a") != first


def test_a_name_that_is_not_due_outlasts_its_job(driver, queue):
    first = queue.add("a")
    driver.script(f"XACK {queue.key} workers {queue.poll()}")

    assert queue.add("a") == first


def test_a_freed_name_does_not_follow_its_earlier_job(driver, queue):
    queue.add("a", 1)
    driver.pass_time(1)
    name = queue.name("a")
    driver.script(f"SET {name} '1-1 b scheduled' PX 1000")

    assert queue.keys_after(DAY_MS) == set()


def test_a_lookup_keeps_a_due_key_too(driver, queue):
    driver.server.active_expiry = False
    queue.add("ended")
    driver.script(f"XACK {queue.key} workers {queue.poll()}")
    queue.add("a")
    driver.wall_ms += DAY_MS

    assert driver.show(f"EXISTS {queue.name('a')}") == 1
    assert driver.show(f"EXISTS {queue.name('ended')}") == 0


def test_other_keys_expire(driver, queue):
    entry_id = queue.add("a")
    lookalikes = "once:short", "result:a", "result:a:django", "result:a:steps"
    for name in lookalikes:
        driver.script(f"SET {side_key(queue.key, name)} '{entry_id} a' PX 1000")
    driver.script(f"SET {queue.name('b')} nonsense PX 1000")
    driver.script(f"SET {name_key('other', b't', b'a')} '{entry_id} a' PX 1000")
    for name in "result:a:stepson", "steps":
        queue.store(name, "entry", entry_id)

    assert queue.keys_after(DAY_MS) == {queue.name("a")}


def test_an_explicit_delete_still_works(driver, queue):
    queue.add("a")
    queue.keys_after(DAY_MS)

    assert driver.show(f"PEXPIRE {queue.name('a')} 0") == 1
    assert queue.keys_after(0) == set()


@pytest.mark.slow(everywhere=True)
def test_an_evicted_backlog_is_read_once_for_all_names(driver):
    driver.settings.stream_node_max_entries = 2
    queue = Queue(driver)
    for number in range(600):
        queue.add(f"job-{number}", 1)
    driver.pass_time(1)
    for _ in range(300):
        driver.script(f"XACK mail workers {queue.poll()}")
    driver.chill(b"mail")
    driver.server.loaded.clear()

    queue.keys_after(DAY_MS)
    kept = queue.keys_after(RECHECK_MS)

    assert kept == {queue.name(f"job-{number}") for number in range(300, 600)}
    assert sum(len(missing.nodes) for missing in driver.server.loaded) <= 300


def test_a_key_stays_while_the_store_fails(driver):
    driver.settings.stream_node_max_entries = 1
    queue = Queue(driver)
    for job_id in "abc":
        driver.script(f"XADD mail * id {job_id}")
    queue.store("result:gone:steps", "signal:go", "7")
    driver.chill(b"mail")
    driver.wall_ms += DAY_MS

    driver.keyspace.expire_due(driver.wall_ms, load=lambda _: False)

    assert driver.show("KEYS *steps") == ["{mail}:result:gone:steps"]
    assert queue.keys_after(RECHECK_MS) == set()


def test_a_name_that_is_copied_after_its_entry_was_read(driver, queue):
    for job_id in "early", "late":
        queue.add(job_id, 1)
    driver.pass_time(1)
    late = queue.name("late")
    value = driver.show(f"GETDEL {late}")
    assert queue.keys_after(DAY_MS) == {queue.name("early")}

    driver.script(f"SET {late} '{value}' PX 1000")

    assert late in queue.keys_after(DAY_MS)
    for _ in range(2):
        driver.script(f"XACK {queue.key} workers {queue.poll()}")
    assert queue.keys_after(RECHECK_MS) == set()

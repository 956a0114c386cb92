"""The server counts what becomes of jobs by their task's name."""

import tracemalloc

import hiredis
import pytest

from felixresp.engine.groups.stored.eviction import evict
from felixresp.engine.task_stats import HOUR_MS, bucket_of, bucket_start
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Error
from felixresp.tools.queries.reports.task_stats import read_tasks
from tests.commands.driver import Driver
from tests.support.replies import as_dict


@pytest.fixture
def driver():
    driver = Driver()
    driver.keyspace.ledger.wall_ahead_ms = driver.wall_ms - driver.now_ms
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    return driver


def wait(driver, ms):
    driver.now_ms += ms
    driver.pass_time(ms)
    driver.keyspace.run_due_timers(driver.now_ms)


def take(driver, key="s"):
    ((id_, _, _),) = driver.show(f"XPOLL {key} g ann COUNT 1")
    return id_


def start(driver, name="send", key="s"):
    driver.script(f"XADD {key} * task {name}")
    return take(driver, key)


def work(driver, name="send", key="s"):
    driver.script(f"XACK {key} g {start(driver, name, key)}")


def tasks(driver, options="", client=None):
    reader = hiredis.Reader()
    reader.feed(encode(driver.run(f"XTASKS {options}", client), 2))
    return {row.task.decode(): row for row in read_tasks(reader.gets()).rows}


def counts(driver, name="send"):
    row = tasks(driver)[name]
    return row.done, row.failed, row.dead


def about(ms):
    return pytest.approx(ms, rel=0.17)


def test_buckets_cover_all_times_in_order():
    for ms in (*range(3000), 10**6, 10**8):
        assert bucket_start(bucket_of(ms)) <= ms < bucket_start(bucket_of(ms) + 1)


def test_run_time_and_wait_have_percentiles(driver):
    driver.script("XGROUP CONFIG SET s g visibility-timeout-ms 600000")
    for number in range(100):
        driver.script("XADD s * task send")
        wait(driver, 5000 if number < 2 else 40)
        id_ = take(driver)
        wait(driver, 60_000 if number < 2 else 300)
        driver.script(f"XACK s g {id_}")

    row = tasks(driver)["send"]

    assert (row.done, row.failed, row.outage) == (100, 0, None)
    assert (row.run.p50, row.run.p99) == (about(300), about(60_000))
    assert (row.wait.p50, row.wait.p99) == (about(40), about(5000))
    assert sum(row.mean_run_by_hour.values()) == (2 * 60_000 + 98 * 300) // 100


def test_a_retry_and_a_scheduled_job_wait_from_when_they_are_due(driver):
    driver.script("XCFGSET s DUE-FIELD at\nXADD s * task send at +600000")
    wait(driver, 600_000)
    wait(driver, 200)
    id_ = take(driver)
    driver.script(f"XNACK s g FAIL IDS 1 {id_} DELAY 300000 REASON 'no host 17'")
    wait(driver, 300_200)
    driver.script(f"XNACK s g FATAL IDS 1 {take(driver)} REASON 'no host 18'")

    row = tasks(driver)["send"]

    assert (row.wait.p50, row.wait.p99) == (about(200), about(200))
    assert counts(driver) == (0, 2, 1)
    assert (row.reason, row.last_reason) == (b"no host *", b"no host 18")
    assert row.last_failed == driver.wall_ms


def test_a_suspension_is_no_failure_and_its_sleep_no_run_time(driver):
    id_ = start(driver)
    wait(driver, 100)
    driver.script(f"XNACK s g SILENT IDS 1 {id_} DELAY {HOUR_MS} REASON x SUSPEND")
    wait(driver, HOUR_MS)
    driver.script(f"XNACK s g SILENT IDS 1 {take(driver)}")
    take(driver)
    wait(driver, 100)
    driver.script(f"XACK s g {id_}")

    row = tasks(driver)["send"]

    assert counts(driver) == (1, 0, 0)
    assert (row.run.p50, row.run.p99, row.wait.p99) == (about(100), about(100), 0)


def test_expired_claims_and_takeovers_are_failures(driver):
    driver.script("XGROUP CONFIG SET s g max-attempts 3 visibility-timeout-ms 1000")
    id_ = start(driver)
    driver.script(f"XCLAIM s g bob 0 {id_}")
    assert tasks(driver)["send"].last_reason == b"Another worker took the job over"
    wait(driver, 1000)
    take(driver)
    wait(driver, 1000)

    row = tasks(driver)["send"]

    assert counts(driver) == (0, 3, 1)
    assert (row.reason, row.run.p50) == (b"The claim expired", None)


def test_a_lost_worker_is_a_failure(driver):
    driver.script("XGROUP CONFIG SET s g disconnect-grace-ms 100")
    start(driver)
    driver.keyspace.detach(driver.client.id, driver.now_ms)
    wait(driver, 100)

    assert tasks(driver)["send"].reason == b"The worker disconnected"


def test_xreadgroup_counts_a_batch_of_several_names_from_sealed_nodes(driver):
    for number in range(300):
        driver.script(f"XADD s * {('task a', 'x y task b', 'x task')[number % 3]}")
    driver.chill(b"s")
    for _ in range(2):
        ((_, entries),) = driver.show("XREADGROUP GROUP g ann COUNT 150 STREAMS s >")
        driver.script(f"XACK s g {' '.join(id_ for id_, _ in entries)}")

    assert {name: row.done for name, row in tasks(driver).items()} == {
        "a": 100,
        "b": 100,
    }


def test_xreadgroup_notices_names_that_come_later(driver):
    for fields in ["x y", *["task send"] * 300]:
        id_ = driver.show(f"XADD s * {fields}")
        driver.script(f"XREADGROUP GROUP g ann STREAMS s >\nXACK s g {id_}")

    assert counts(driver) == (300 - 255, 0, 0)


def test_nothing_is_read_from_disk(driver):
    running, retrying = start(driver), start(driver)
    driver.script(f"XNACK s g FAIL IDS 1 {retrying} DELAY 9000")
    for _ in range(200):
        driver.script("XADD s * x y")
    driver.chill(b"s")

    driver.script(f"XACK s g {running} {retrying}")

    assert (counts(driver), counts(driver, "")) == ((1, 1, 0), (1, 0, 0))
    assert driver.server.loaded == []


def test_partitions_are_added_up(driver):
    for key in ("mail:{0}", "mail:{1}", "mail"):
        driver.script(f"XGROUP CREATE {key} g 0 MKSTREAM")
        work(driver, key=key)
    work(driver, "other")

    ((name, row),) = tasks(driver, "QUEUE mail").items()

    assert (name, row.queue, row.done) == ("send", b"mail", 3)
    assert tasks(driver, "QUEUE mail:{1}")["send"].done == 1
    assert set(tasks(driver, "TASK other")) == {"other"}
    assert driver.error("XTASKS QUEUE") == "ERR syntax error"


def test_the_names_of_tasks_with_failures_are_listed(driver):
    for name in "again", "still", "still":
        driver.script(f"XNACK s g FATAL IDS 1 {start(driver, name)}")
    wait(driver, 61_000)
    work(driver, "again")
    work(driver, "fine")

    def names(option):
        return as_dict(driver.show(f"XTASKS {option}"))["names"]

    assert names("FAILED") == [["still", 2], ["again", 1]]
    assert names("FAILING") == [["still", 2]]
    assert set(tasks(driver, "TASK still TASK fine")) == {"still", "fine"}
    assert "at most" in driver.error(
        "XTASKS" + "".join(map(" TASK {}".format, range(1001)))
    )
    wait(driver, 25 * HOUR_MS)
    assert names("FAILED") == []


def test_counts_are_kept_for_a_day(driver):
    for _ in range(30):
        work(driver)
        wait(driver, HOUR_MS)
    assert counts(driver) == (24, 0, 0)
    wait(driver, 24 * HOUR_MS)

    assert tasks(driver) == {}


def test_counts_follow_a_stream_that_is_renamed_or_moved(driver):
    work(driver)
    driver.script("RENAME s t")
    assert tasks(driver)["send"].queue == b"t"

    driver.script("MOVE t 1")
    assert tasks(driver) == {}
    driver.script("SELECT 1")
    assert counts(driver) == (1, 0, 0)


@pytest.mark.parametrize(
    "end", ["DEL s", "XGROUP DESTROY s g", "FLUSHALL", "PEXPIRE s 1", "SET s x"]
)
def test_counts_end_with_their_group(driver, end):
    work(driver)
    driver.script(end)
    wait(driver, 5)

    assert tasks(driver) == {}
    assert driver.keyspace.ledger.tasks.size == 0


def test_an_evicted_group_keeps_its_counts_and_stays_evicted(driver):
    work(driver)
    group = driver.keyspace.stream(0, b"s").groups[b"g"]
    evict(group)

    assert counts(driver) == (1, 0, 0)
    assert not group.resident


@pytest.mark.parametrize(
    ("rules", "seen"),
    [
        ("~*", {"send", "secret", ""}),
        ("~s", {"send"}),
        ("~* group:s/g", {"send"}),
        ("~* group:*/h", set()),
        ("%W~*", set()),
    ],
)
def test_a_user_sees_only_what_it_may_read(driver, rules, seen):
    driver.keyspace.ledger.tasks.bytes_max = 7000
    driver.script("XGROUP CREATE t g 0 MKSTREAM")
    for name, key in (("evicted", "t"), ("secret", "t"), ("send", "s")):
        work(driver, name, key)
    driver.script(f"ACL SETUSER eve on nopass +xtasks {rules}")
    eve = driver.connect()
    assert not isinstance(driver.run("AUTH eve x", eve), Error)

    assert set(tasks(driver, client=eve)) == seen


@pytest.mark.slow
def test_a_flood_of_names_takes_bounded_memory_and_hides_no_task(driver):
    stats = driver.keyspace.ledger.tasks
    stats.bytes_max = 100_000
    for _ in range(3):
        work(driver, "old")

    tracemalloc.start()
    for number in range(120):
        id_ = start(driver, f"{number}{'x' * 300}")
        reason = chr(103 + number % 20) * 600
        driver.script(f"XNACK s g FATAL IDS 1 {id_} REASON {reason}")
        if number > 60 and number % 6 == 0:
            work(driver, "new")
    found = tasks(driver)
    others = found[""]
    assert (found["old"].done, found["new"].done, others.queue) == (3, 9, None)
    assert sum(row.dead for row in found.values()) == 120 > others.dead > 80
    assert max(map(len, found)) == 201
    before, _ = tracemalloc.get_traced_memory()
    stats.forget(driver.keyspace.stream(0, b"s").groups[b"g"])
    freed = before - tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()

    assert stats.bytes_max / 4 < freed < stats.bytes_max
    driver.script("FLUSHDB")
    assert as_dict(driver.show("XTASKS"))["rows"] == []

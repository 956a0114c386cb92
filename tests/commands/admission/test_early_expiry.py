"""maxmemory-expire-results: which keys go at the limit, and which stay."""

from __future__ import annotations

import json
import pickle
from random import Random

import pytest

from felixresp.commands.early_expiry import has_work, is_memory_full
from felixresp.engine.keys.databases import BLOCK_BYTES
from felixresp.protocol.reply import OK
from tests.commands.admission.test_backpressure import evaluate, is_refused, transaction

DONE = '{"status":"SUCCESSFUL","return_value":null}'
GROUP = "6f1f3a52-0c1e-4f7b-9d53-0a5c6d1e2f30"


@pytest.fixture(autouse=True)
def _expire_results(driver):
    driver.run("CONFIG SET maxmemory-expire-results yes")


def store(driver, key, value=DONE, ttl_s=600):
    data = value if isinstance(value, bytes) else value.encode()
    return driver.run([b"SETEX", key.encode(), b"%d" % ttl_s, data])


def celery(status, dumps=json.dumps, **more):
    return dumps({"status": status, "result": "SUCCESS", "date_done": None, **more})


def survives(driver, key):
    driver.script("CONFIG SET maxmemory 1\nDEL nothing")
    return driver.run(f"EXISTS {key}") == 1


def test_those_nearest_their_expiry_go_in_any_database(driver):
    for number in Random(1).sample(range(200), 200):
        driver.run(f"SELECT {number % 2}")
        store(driver, f"{{q}}:result:{number}", ttl_s=100 + number)
    driver.run(f"CONFIG SET maxmemory {driver.keyspace.data_bytes - 20_000}")

    assert driver.run("SET other 1") == OK

    keys = [key for each in driver.keyspace.databases for key in each if b":" in key]
    gone = driver.keyspace.ledger.counts["results_expired_early"]
    assert sorted(int(key.split(b":")[2]) for key in keys) == list(range(gone, 200))
    assert 40 < gone < 60


@pytest.mark.parametrize(
    ("key", "value", "stays"),
    [
        ("{q}:result:1", DONE, False),
        ("q:{3}:result:1", '{"status": "FAILED", "error": ""}', False),
        ("{q}:result:1:django", '{"finished_at": 17.5, "run_after": null}', False),
        ("{q}:result:1:django", '{"finished_at": null, "run_after": null}', True),
        ("app:celery-task-meta-1", celery("SUCCESS"), False),
        ("celery-task-meta-1", celery("FAILURE", pickle.dumps), False),
        ("celery-task-meta-1", celery("STARTED"), True),
        ("celery-task-meta-1", celery("RETRY", pickle.dumps), True),
        ("celery-taskset-meta-1", celery("SUCCESS"), True),
        ("search:result:1", DONE, True),
        ("{user}:result:1", "of an application", True),
    ],
)
def test_only_results_of_finished_jobs_go(driver, key, value, stays):
    store(driver, key, value)
    assert survives(driver, key) == stays


def test_steps_and_results_without_an_expiry_stay(driver):
    store(driver, "{q}:result:1")
    driver.run("PERSIST {q}:result:1")
    driver.script("HSET {q}:result:2:steps a 1\nEXPIRE {q}:result:2:steps 9")

    assert survives(driver, "{q}:result:1")
    assert survives(driver, "{q}:result:2:steps")


def test_a_status_goes_once_it_is_a_result(driver):
    store(driver, "celery-task-meta-1", celery("STARTED"))
    assert survives(driver, "celery-task-meta-1")

    assert store(driver, "celery-task-meta-1", celery("SUCCESS")) == OK
    assert not survives(driver, "celery-task-meta-1")


@pytest.mark.parametrize("dumps", [json.dumps, pickle.dumps])
def test_a_nested_chord_keeps_its_results_while_it_runs(driver, dumps):
    header = f"p:celery-taskset-meta-{GROUP}"
    driver.run(f"MSET {header} nested {header}.s 2")
    store(driver, "p:celery-task-meta-1", celery("SUCCESS", dumps, group_id=GROUP))
    assert survives(driver, "p:celery-task-meta-1")

    driver.run(f"DEL {header}.s")
    driver.now_ms += 2000
    assert not survives(driver, "p:celery-task-meta-1")


@pytest.mark.parametrize("is_read", [True, False])
def test_a_result_stays_while_a_client_polls_for_it(driver, is_read):
    driver.run("MGET {q}:result:1")
    store(driver, "{q}:result:1")
    assert survives(driver, "{q}:result:1")

    if is_read:
        driver.run("MGET {q}:result:1")
    driver.now_ms += 2000 if is_read else 6000
    assert not survives(driver, "{q}:result:1")


def test_each_write_expires_only_a_slice_and_is_accepted(driver):
    for number in range(2000):
        store(driver, f"{{q}}:result:{number}")
    driver.run("CONFIG SET maxmemory 100kb")

    assert not is_memory_full(driver.keyspace)
    assert driver.run("SET a 1") == OK
    assert evaluate(driver, "return redis.call('incr', 'a')") == 2
    assert transaction(driver, "INCR a") == [3]
    assert 1500 < driver.run("DBSIZE") < 1800


def test_keys_that_must_stay_are_looked_at_once(driver):
    for number in range(150):
        store(driver, f"celery-task-meta-{number}", celery("STARTED"))
    driver.run("CONFIG SET maxmemory 50kb")

    for is_left in (True, False, False):
        assert is_refused(driver.run("SET a 1"))
        assert has_work(driver.keyspace) == is_left
        driver.now_ms += 10_000
    assert is_memory_full(driver.keyspace)


def test_the_sizes_follow_every_kind_of_change(driver):
    random, keys = Random(2), ["celery-task-meta-1", "celery-task-meta-2", "other"]
    lines = (
        "SETEX {0} 9 a", "SETEX {0} 9 -status", "SET {0} b", "APPEND {0} " + "x" * 40,
        "EXPIRE {0} 5", "PERSIST {0}", "RENAME {0} {1}", "COPY {0} {1} REPLACE",
        "DEL {0}", "MOVE {0} 1", "SWAPDB 0 1", "XGROUP CREATE {0} g 0 MKSTREAM",
        "MGET {0}", "CONFIG SET maxmemory 17kb", "CONFIG SET maxmemory 0",
    )  # fmt: skip
    for _ in range(1500):
        driver.run(random.choice(lines).format(*random.sample(keys, 2)))
        driver.keyspace.footprint.count_noted()
        for database in driver.keyspace.databases[:2]:
            strings = [one for one in database.values() if one.TYPE == b"string"]
            results = [one for one in strings if one.expire_ms and one.key != b"other"]
            index = database.results
            assert index.candidates.count + index.postponed.count <= len(results)
            assert index.size_bytes == size_of(results)
            assert database.stream_bytes == database.size_bytes - size_of(strings)


def size_of(values):
    return sum(value.blocks for value in values) * BLOCK_BYTES

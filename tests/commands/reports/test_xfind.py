"""XFIND finds a job wherever it is, in bounded calls, and only for who may read it."""

import pytest

from felixresp.commands.reports import xfind
from felixresp.job_format import job_id_at, result_key
from tests.support.replies import as_dict


@pytest.fixture(autouse=True)
def queues(driver):
    driver.settings.stream_node_max_entries = 3
    for key in ("a", "b:{1}"):
        driver.script(f"XGROUP CREATE {key} g 0 MKSTREAM\nXCFGSET {key} DUE-FIELD due")


def calls(driver, id_, option=""):
    cursor = "0"
    for _ in range(1000):
        reply = as_dict(driver.show(f"XFIND {id_} {cursor} {option}"))
        yield reply
        if (cursor := reply["cursor"]) == "0":
            return
    pytest.fail("the search does not end")


def jobs_of(*replies):
    rows = [as_dict(row) for reply in replies for row in reply["jobs"]]
    return [(r["key"], *map(as_dict(r["job"]).get, ("id", "state"))) for r in rows]


def found(driver, id_):
    return jobs_of(*calls(driver, id_))


def results(driver, id_):
    rows = [as_dict(row) for reply in calls(driver, id_) for row in reply["results"]]
    return {(row["key"], row["value"]) for row in rows}


def test_each_state_is_found_by_own_id_and_by_entry_id(driver):
    states = "finished", "dead", "retrying", "suspended", "running", "waiting"
    ids = {state: driver.show(f"XADD a * task t id {state}") for state in states}
    ids["scheduled"] = driver.show("XADD a * task t id scheduled due +9000")
    driver.script(f"""
        XPOLL a g w COUNT 5
        XACK a g {ids["finished"]}
        XNACK a g FATAL IDS 1 {ids["dead"]}
        XNACK a g FAIL IDS 1 {ids["retrying"]} DELAY 9000
        XNACK a g SILENT IDS 1 {ids["suspended"]} DELAY 9000 SUSPEND
    """)

    for state, id_ in ids.items():
        assert found(driver, state) == found(driver, id_) == [("a", id_, state)]
    driver.script(f"XDEL a {ids['dead']} {ids['waiting']} {ids['scheduled']}")
    assert found(driver, "waiting") == found(driver, "scheduled") == []
    assert found(driver, ids["dead"]) == [("a", ids["dead"], "dead")]


def test_an_id_elsewhere_in_a_job_is_no_match(driver):
    driver.script("XADD a * id x1 args x\nXADD a * id y id x\nXADD a * f id x x")

    assert found(driver, "x") == []


@pytest.mark.parametrize(
    "name", ["order-17", "1-0", pytest.param(job_id_at(10**12), id="own")]
)
def test_a_name_is_matched_only_with_the_option_and_then_no_id_is(driver, name):
    driver.script(f"XADD a 1-0 id {name}\nSET {result_key('a', name)} done")
    states = "succeeded", "cancelling", "waiting"
    ids = {one: driver.show(f"XADD a * task t id {one} once {name}") for one in states}
    ids["scheduled"] = driver.show(f"XADD a * once {name} due +9000")
    driver.script(f"""
        XADD a * once {name}0 args {name}
        XPOLL a g w COUNT 3 CANCELLABLE
        XJOB FINISH a g {{a}}:felixresp-history 10 {ids["succeeded"]} r s
        XDEL a {ids["succeeded"]}
        XJOB REVOKE a g {ids["cancelling"]}
    """)

    replies = list(calls(driver, name, "name"))
    assert set(jobs_of(*replies)) == {("a", id_, one) for one, id_ in ids.items()}
    assert not any(reply["results"] for reply in replies)
    assert set(found(driver, name)) == {("a", "1-0", "running")}


def test_a_cron_run_is_told_apart_by_its_prefix(driver):
    for key, prefix in ("a", "aa-"), ("b:{1}", "b7"):
        driver.script(f"XADD {key} 1798000000000-0 task t id_prefix {prefix}")

    assert found(driver, "b71798000000000-0") == [
        ("b:{1}", "1798000000000-0", "waiting")
    ]
    assert len(found(driver, "1798000000000-0")) == 2


def test_a_generated_id_is_found_near_its_time_and_after_it_has_come_due(driver):
    near, later = job_id_at(driver.wall_ms), job_id_at(driver.wall_ms)
    driver.script(f"XADD a * id {near}\nXADD a * id {later} due +60000")
    driver.script("XADD a * id filler\nXADD a * id filler")  # The node is full.
    driver.pass_time(60_000)

    assert [len(jobs_of(one)) for one in calls(driver, near)][:2] == [0, 1]
    assert [len(jobs_of(one)) for one in calls(driver, later)] == [0, 0, 0, 1]


def test_a_cold_search_goes_on_where_a_call_ended(driver, monkeypatch):
    monkeypatch.setattr(xfind, "_CALL_WORK", 1)
    monkeypatch.setattr(xfind, "_NODES", 2)
    wanted = []
    for key in ("a", "b:{1}"):
        for n in range(60):
            due, id_ = ("0", "+9000")[n % 2], "other" if n % 7 else "x"
            entry_id = driver.show(f"XADD {key} * id {id_} due {due}")
            wanted += [(key, entry_id)] if id_ == "x" else []
        driver.chill(key.encode())

    replies = list(calls(driver, "x"))

    assert sorted(job[:2] for job in jobs_of(*replies)) == sorted(wanted)
    assert len(replies) > 20


@pytest.mark.parametrize("key", ["a", "b:{1}", "c{}d"])
def test_a_result_is_found_without_its_job_and_with_it(driver, key):
    driver.script(f"XGROUP CREATE {key} h 0 MKSTREAM\nSET {result_key(key, 'x')} 7")
    assert results(driver, "x") == {(key, "7")}

    assert results(driver, driver.show(f"XADD {key} * id x")) == {(key, "7")}


def test_only_what_the_user_may_read_is_found(driver):
    for key in ("a", "b:{1}"):
        driver.script(f"XADD {key} 1-0 id x\nSET {result_key(key, 'x')} 7")
    driver.script("XGROUP CREATE a secret 0")
    driver.script("ACL SETUSER u on nopass +@consume +acl ~a group:*/g\nAUTH u pw")
    assert (found(driver, "x"), results(driver, "x")) == (
        [("a", "1-0", "waiting")],
        set(),
    )

    driver.script("ACL SETUSER u '(+get ~*:result:*)'")
    assert results(driver, "x") == {("a", "7")}
    driver.script("ACL SETUSER u -xjob|get")
    assert found(driver, "x") == found(driver, "1-0") == []


@pytest.mark.parametrize(
    ("args", "error"),
    [
        ("''", "ERR A job's ID has"),
        ("x" * 1001, "ERR A job's ID has"),
        ("x 9.0.0", "ERR invalid cursor"),
        ("x 0 0", "ERR syntax"),
    ],
    ids=range(4),
)
def test_bad_arguments(driver, args, error):
    assert driver.error(f"XFIND {args}").startswith(error)


@pytest.mark.parametrize("id_", ["9" * 30 + "-0", "f" * 32, "0" * 32, "0-0"])
def test_an_id_out_of_range_is_only_not_found(driver, id_):
    driver.script("XADD a * id x")

    assert found(driver, id_) == []

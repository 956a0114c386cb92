"""XWORKERS has one row for a consumer's name, with its claims in all groups."""

import pytest

from tests.support.replies import as_dict


@pytest.fixture(autouse=True)
def workers(driver):
    """``w`` has 1-0 and 2-0 of ``a:{0}`` and, a second later, 1-0 of the two others."""
    for key in ("a:{0}", "a:{1}", "b"):
        driver.script(f"XGROUP CREATE {key} g 0 MKSTREAM\nXPOLL {key} g idle")
        driver.script("\n".join(f"XADD {key} {n}-0 task t{n}" for n in (1, 2, 3)))
    driver.script("XPOLL a:{0} g w COUNT 3\nXNACK a:{0} g FAIL IDS 1 3-0 DELAY 9000")
    driver.now_ms += 1000
    driver.pass_time(1000)
    driver.script("XPOLL a:{1} g w COUNT 1\nXPOLL b g w COUNT 1")
    driver.script("XGROUP CREATECONSUMER b g never-connected")


def listed(driver):
    return sorted(as_dict(driver.show("XWORKERS LIST"))["workers"])


def worker(driver, count):
    (row,) = map(as_dict, as_dict(driver.show(f"XWORKERS GET {count} w no"))["workers"])
    return row | {"jobs": list(map(as_dict, row["jobs"]))}


def test_a_worker_has_its_running_jobs_longest_first(driver):
    driver.chill(b"a:{0}")
    since_ms, found = driver.wall_ms - 1000, worker(driver, 3)

    assert listed(driver) == [["idle", 0, 0], ["w", 4, since_ms]]
    assert (found["running"], found["queues"]) == (4, ["a", "b"])
    assert [(j["key"], j["id"], j["since"], j["fields"]) for j in found["jobs"]] == [
        ("a:{0}", "1-0", since_ms, ["task", "t1"]),
        ("a:{0}", "2-0", since_ms, ["task", "t2"]),
        ("a:{1}", "1-0", since_ms + 1000, ["task", "t1"]),
    ]
    assert found["jobs"][0]["allowed"] == ["cancel", "kill"]


def test_a_user_sees_only_the_groups_and_fields_that_it_may_read(driver):
    driver.script("ACL SETUSER u on nopass +xworkers +xgroup|workers ~b\nAUTH u pw")
    found = worker(driver, 5)

    assert listed(driver) == [["w", 1, driver.wall_ms]]
    assert found["queues"] == ["b"]
    assert [(job["fields"], job["allowed"]) for job in found["jobs"]] == [([], [])]


def test_the_names_are_limited(driver):
    names = " ".join(map(str, range(101)))

    assert "at most 100 names" in driver.error(f"XWORKERS GET 1 {names}")

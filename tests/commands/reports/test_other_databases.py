"""XOVERVIEW DATABASES lists the queues of other databases, and nothing else."""

import pytest

from felixresp.commands.reports.xoverview.databases import ROWS_MAX
from felixresp.engine.keys.list_index import LISTS_MAX, ListIndex
from tests.support.replies import as_dict


def queues(driver, options=""):
    driver.script("SELECT 0")
    return as_dict(driver.show(f"XOVERVIEW DATABASES {options}"))["queues"]


@pytest.mark.parametrize(
    ("change", "rows"),
    [
        ("SET cached 1", [[2, "jobs", 3, 0]]),
        ("RPOP jobs 3", []),
        ("EXPIRE jobs 60", []),
        ("EXPIRE jobs 60\nPERSIST jobs", [[2, "jobs", 3, 0]]),
        ("LTRIM jobs 0 1", []),
        ("CONFIG SET ignored-lists j*", []),
        ("RENAME jobs work", [[2, "work", 3, 0]]),
        ("MOVE jobs 3", [[3, "jobs", 3, 0]]),
        ("SWAPDB 2 5", [[5, "jobs", 3, 0]]),
        ("SWAPDB 2 0", []),
        ("SET jobs text", []),
        ("FLUSHDB", []),
    ],
)
def test_a_list_is_followed_through_its_changes(driver, change, rows):
    driver.script(f"SELECT 2\nLPUSH jobs a b c\n{change}")

    assert queues(driver) == rows
    for db in driver.keyspace.databases:
        assert set(db.lists.values()) == {v for v in db.values() if v.TYPE == b"list"}
        assert all(key in db for key in db.list_queues.keys)


def test_a_user_learns_only_of_what_it_could_look_at(driver):
    driver.script("SELECT 2\nLPUSH secret a\nXGROUP CREATE mail:{1} g 0 MKSTREAM")
    driver.script("\n".join(f"XADD mail:{{1}} {n}-0 a b" for n in (1, 2, 3)))
    driver.script("XPOLL mail:{1} g w COUNT 1\nXNACK mail:{1} g FATAL IDS 1 1-0")
    mail = [2, "mail", 2, 1]

    assert queues(driver) == [mail, [2, "secret", 1, 0]]
    assert queues(driver, "MATCH mail") == [mail]
    driver.script("ACL SETUSER stays on nopass +xoverview ~*")
    driver.script("ACL SETUSER u on nopass +xoverview +select ~mail*\nAUTH u pw")
    assert queues(driver) == [mail]
    driver.script("AUTH stays pw")
    assert as_dict(driver.show("XOVERVIEW DATABASES"))["queues"] == []


def test_the_rows_are_limited(driver):
    driver.script("SELECT 2")
    driver.script("\n".join(f"LPUSH {n} a" for n in range(ROWS_MAX + 1)))

    assert len(queues(driver)) == ROWS_MAX
    assert as_dict(driver.show("XOVERVIEW DATABASES"))["truncated"] == [2]


def test_a_full_index_still_takes_a_frameworks_queue():
    index = ListIndex()
    for key in (*(b"feed:%d" % n for n in range(LISTS_MAX + 5)), b"celery"):
        index.add(key)

    assert list(index.keys)[LISTS_MAX:] == [b"celery"]

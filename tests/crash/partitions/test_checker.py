"""The checker accepts a correct history, and finds each anomaly planted in it."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.crash.partitions.checker import check
from tests.crash.partitions.operations import Operation, Stored, TaskNote

TAG = "{tag}"
ACKED, DEAD, REDRIVEN, EXPIRED, OTHER = b"1-0", b"2-0", b"3-0", b"4-0", b"5-0"


def operation(kind, at_s, value=None, reply=1, outcome="ok"):
    started_ns = int(at_s * 10**9)
    return Operation(kind, TAG, value, started_ns, started_ns + 10**6, outcome, reply)


def unanswered(kind, at_s, value=None):
    return operation(kind, at_s, value, None, "unknown")


def poll(at_s, *ids):
    return operation("poll", at_s, reply=[[entry_id] for entry_id in ids])


def read(at_s, *ids):
    return operation("read", at_s, reply=[[b"jobs", [[entry_id] for entry_id in ids]]])


def task(kind, number, at_s):
    return TaskNote(kind, 0, number, int(at_s * 10**9), int((at_s + 1) * 10**9))


OPERATIONS = [
    operation("add", 0, b"a", ACKED),
    operation("add", 0, b"b", DEAD),
    operation("add", 0, b"c", REDRIVEN),
    unanswered("add", 0, b"d"),
    unanswered("add", 0, b"never arrived"),
    operation("add", 0, b"refused", "TRYAGAIN", "failed"),
    operation("once", 0, b"name", b"1-0"),
    operation("push", 0, b"a"),
    operation("get", 0, reply=None),
    operation("incr", 1, reply=1),
    unanswered("incr", 2),
    operation("get", 3, reply=b"1"),
    operation("get", 4, reply=b"2"),
    poll(1, ACKED, DEAD),
    read(1, REDRIVEN, EXPIRED),
    operation("ack", 2, ACKED),
    operation("reject", 2, DEAD),
    operation("reject", 2, REDRIVEN),
    unanswered("redrive", 3, REDRIVEN),
    poll(4, REDRIVEN),
    unanswered("ack", 5, REDRIVEN),
    poll(8, EXPIRED),
    operation("ack", 9, EXPIRED, reply=0),  # With the first receipt.
    operation("ack", 10, EXPIRED),
]
JOBS = {ACKED: b"a", DEAD: b"b", REDRIVEN: b"c", EXPIRED: b"d"}
STORED = Stored(JOBS, once={b"1-0": b"name"}, pushed=[b"a"], dead={DEAD})
NOTES = [
    task("enqueue", 0, 0),
    task("enqueue", 1, 1),
    task("run", 0, 2),
    task("run", 0, 3.5),  # Again, because its first worker was cut off.
    task("run", 1, 4),
    task("run", 2, 3),  # Its enqueue got no answer.
]


def kinds_with(*added, **changed):
    """The kinds of anomaly, with more operations or notes, or other stored data."""
    operations = OPERATIONS + [each for each in added if isinstance(each, Operation)]
    notes = NOTES + [each for each in added if isinstance(each, TaskNote)]
    stored = {TAG: replace(STORED, **changed)}
    return {anomaly.kind for anomaly in check(operations, stored, notes)}


def test_a_correct_history_has_no_anomaly():
    assert kinds_with() == set()


@pytest.mark.parametrize(
    ("kind", "added"),
    [
        ("lost write", [operation("add", 20, b"e", OTHER)]),
        ("lost write", [operation("add", 20, b"e", ACKED)]),
        ("lost write", [operation("push", 20, b"e")]),
        ("lost write", [operation("once", 20, b"e", OTHER)]),
        ("stale read", [operation("get", 20, reply=b"1")]),
        ("stale read", [operation("incr", 20, reply=2)]),
        ("counted too often", [operation("get", 20, reply=b"3")]),
        ("one value for two INCR", [operation("incr", 1, reply=1)]),
        ("finished and delivered again", [poll(20, ACKED)]),
        ("finished and delivered again", [operation("ack", 20, ACKED)]),
        ("two holders", [read(1.5, ACKED)]),
        ("dead and delivered", [poll(20, DEAD)]),
        ("delivered and not stored", [poll(20, OTHER)]),
        ("lost task", [task("enqueue", 3, 20)]),
        ("tasks of a key out of order", [task("run", 0, 20)]),
        ("tasks of a key out of order", [task("enqueue", 3, 2), task("run", 3, 0)]),
        ("tasks of a key out of order", [task("enqueue", 3, 2), task("run", 3, 4.5)]),
    ],
)
def test_it_finds_an_anomaly_in_the_replies(kind, added):
    assert kinds_with(*added) == {kind}


@pytest.mark.parametrize(
    ("kind", "changed"),
    [
        ("write stored twice", {"pushed": [b"a", b"a"]}),
        ("write stored twice", {"jobs": JOBS | {EXPIRED: b"a"}}),
        ("failed write stored", {"pushed": [b"a", b"never sent"]}),
        ("failed write stored", {"jobs": JOBS | {EXPIRED: b"refused"}}),
        ("once stored twice", {"once": {b"1-0": b"name", b"2-0": b"name"}}),
        ("both dead and finished", {"dead": {DEAD, ACKED}}),
        ("neither dead nor finished", {"dead": set()}),
    ],
)
def test_it_finds_an_anomaly_in_the_stored_data(kind, changed):
    assert kinds_with(**changed) == {kind}

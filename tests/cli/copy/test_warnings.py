"""What ``felixresp copy`` says beside its counts, and what it leaves to the advice."""

from __future__ import annotations

import re
from contextlib import closing

import pytest

from felixresp.cli.copy import command
from felixresp.cli.copy.command import run as run_copy
from felixresp.tools.queries.connection import Client, packed
from tests.cli.copy.servers import (
    FELIXRESP,
    NEW,
    REDIS,
    Copier,
    Raw,
    describe,
    hand_out,
    launch,
    routes,
)
from tests.support.replies import as_dict
from tests.support.server_process import HOST, free_port
from tests.support.waiting import until

pytestmark = pytest.mark.slow(everywhere=True)

SOURCES = routes((FELIXRESP, FELIXRESP), (REDIS, FELIXRESP), (NEW, FELIXRESP))
HOUR_MS = 3_600_000
NOT_FINAL = 3


@pytest.fixture
def during(monkeypatch):
    """Sets what happens in each run, after its keys are copied."""
    return lambda act: monkeypatch.setattr(
        command, "report_target_only", lambda *_: act()
    )


def warnings(copy, *flags, status=0):
    copy(*flags)
    assert copy.status == status
    return re.findall("^warning: (.*)", copy.output, re.MULTILINE)


def restrict(copy, side, server, rules):
    Raw(server)("ACL", "SETUSER", "mover", "reset", "on", ">pw", *rules.split())
    copy.urls[side] += "?username=mover&password=pw"


@SOURCES
@pytest.mark.parametrize("save", [[], [["SAVE"]]], ids=["unsaved", "saved"])
def test_writes_to_the_source_are_reported(kinds, save, pair, during, tmp_path):
    source, target = pair(*kinds)
    ask, copy = Raw(source), Copier(tmp_path, source, target)
    hand_out(ask, "jobs", "1-0")
    copy()
    Raw(target)("XGROUP", "CONFIG", "SET", "jobs", "workers", "mode", "redis")
    for write in (
        ("XADD", "jobs", "*", "a", 1),
        ("XACK", "jobs", "workers", "1-0"),
        ("XGROUP", "SETID", "jobs", "workers", "$"),
        ("EVAL", "redis.call('INCR', KEYS[1])", 1, "count"),
    ):
        during(lambda write=write: ask.pipeline([write, *save]))
        [line] = warnings(copy, status=NOT_FINAL)
        assert line.startswith(f"{source.url} took writes during this run:")

    [line] = warnings(copy, "--match", "jobs", status=NOT_FINAL)
    assert "to these keys or to others" in line
    take = "XREADGROUP", "GROUP", "workers", "bob", "STREAMS", "jobs", ">"
    ask("XADD", "jobs", "*", "a", 1)
    during(lambda: ask.pipeline([take, *save]))
    assert "took writes" in warnings(copy, status=NOT_FINAL)[0]


@SOURCES
def test_reads_snapshots_and_expiry_are_no_writes(kinds, pair, during, tmp_path):
    def rest():
        until(lambda: not ask("EXISTS", "brief"))
        ask.pipeline([("PUBLISH", "a", 1), ("EVAL", "return 1", 0), ("SAVE",)])

    source, target = pair(*kinds)
    ask = Raw(source)
    hand_out(ask, "jobs", "1-0", "2-0", "3-0")
    if kinds[0] == FELIXRESP:
        ask("XNACK", "jobs", "workers", "FATAL", "IDS", 1, "1-0")
        ask("XNACK", "jobs", "workers", "FAIL", "IDS", 1, "2-0")
    ask.pipeline([("HSET", "hash", "a", 1), ("SET", "brief", 1, "PX", 100)])
    during(rest)

    assert "took writes" not in "".join(warnings(Copier(tmp_path, source, target)))


@SOURCES
def test_clients_of_a_paused_source_write_nothing(kinds, pair, during, tmp_path):
    def wait():
        producer.send(packed(("RPUSH", "list", 1)))
        assert ask("CLIENT", "UNBLOCK", worker_id) == 1  # As its timeout would.

    source, target = pair(*kinds)
    ask = Raw(source)
    with closing(Client(source.url)) as worker, closing(Client(source.url)) as producer:
        worker_id = worker.ask("CLIENT", "ID")
        worker.send(packed(("BRPOP", "list", 0)))
        until(lambda: b"blocked_clients:1" in ask("INFO", "clients"))
        ask("CLIENT", "PAUSE", HOUR_MS, "WRITE")
        during(wait)
        try:
            assert warnings(Copier(tmp_path, source, target)) == []
        finally:
            ask("CLIENT", "UNPAUSE")
        producer.receive(1)


@SOURCES
@pytest.mark.parametrize(
    "case",
    [
        ("-info", "PING", "INFO commandstats"),
        ("-command", "SAVE", "COMMAND INFO"),
        ("", "CONFIG RESETSTAT", "were reset"),
    ],
)
def test_it_says_when_it_cannot_tell(kinds, case, pair, during, tmp_path):
    rule, event, reason = case
    source, target = pair(*kinds)
    copy = Copier(tmp_path, source, target)
    restrict(copy, 0, source, f"~* +@all {rule}")
    during(lambda: Raw(source)(event))

    [line] = warnings(copy, status=NOT_FINAL)

    assert line.startswith("cannot tell")
    assert reason in line


def test_its_own_writes_are_not_taken_for_a_producer(pair, tmp_path):
    server, _ = pair(FELIXRESP, FELIXRESP)
    Raw(server)("SET", "a", 1)
    copy = Copier(tmp_path, server, server)
    copy.urls[1] += "/1"

    assert warnings(copy)[0].startswith("cannot tell")


@pytest.mark.slow
def test_a_replica_without_its_primary_does_not_pass_for_quiet(pair, tmp_path):
    _, target = pair(FELIXRESP, FELIXRESP)
    with launch(REDIS, tmp_path, "--replicaof", HOST, str(free_port())) as replica:
        [line] = warnings(Copier(tmp_path, replica, target), status=NOT_FINAL)
        assert "lost its primary" in line


@routes((FELIXRESP, FELIXRESP), (FELIXRESP, REDIS), (REDIS, FELIXRESP))
def test_keys_only_in_the_target_are_named_and_kept(kinds, pair, tmp_path):
    source, target = pair(*kinds)
    copy = Copier(tmp_path, source, target)
    Raw(source)("MSET", "q:both", 1, "q:new", 1, "q:deleted", 1)
    Raw(target)("MSET", "q:both", 1, "q:old\n", 1, "theirs", 1, "q:elsewhere", 1)
    Raw(target)("MOVE", "q:elsewhere", 1)

    [line] = warnings(copy, "--match", "q:*")
    assert line.startswith("q:old\\n: only in the target")
    Raw(source)("DEL", "q:deleted")
    [line] = warnings(copy, "--replace")
    assert line.startswith("q:old\\n, theirs: only in the target")
    assert Raw(target)("EXISTS", "q:old\n", "theirs") == 2


def test_many_long_keys_only_in_the_target_make_a_short_line(pair, tmp_path):
    source, target = pair(FELIXRESP, FELIXRESP)
    Raw(target).pipeline(("SET", f"{n}{'x' * 5000}", 1) for n in range(50))

    [line] = warnings(Copier(tmp_path, source, target))

    assert " and more: only in the target" in line
    assert len(line) < 5000


@pytest.mark.parametrize(
    ("side", "rules", "said"),
    [(0, "~jobs +@all", "old: in the target"), (1, "~* +@all -scan", "cannot look")],
)
def test_a_refused_search_of_the_target_is_reported(side, rules, said, pair, tmp_path):
    ends = pair(FELIXRESP, FELIXRESP)
    Raw(ends[1])("SET", "old", 1)
    copy = Copier(tmp_path, *ends)
    restrict(copy, side, ends[side], rules)

    assert said in warnings(copy)[0]


@routes((FELIXRESP, FELIXRESP), (REDIS, FELIXRESP))
def test_every_pattern_counts_and_each_key_once(kinds, pair, tmp_path):
    source, target = pair(*kinds)
    Raw(source)("MSET", "a1", 1, "a2", 1, "b1", 1, "b2", 1, "c", 1)
    copy = Copier(tmp_path, source, target)
    flags = [f"--match={pattern}" for pattern in ("a*", "*1", "a*")]

    assert copy(*flags)["keys"] == 3
    assert copy.status == 0
    assert sorted(Raw(target)("KEYS", "*")) == [b"a1", b"a2", b"b1"]

    Raw(source)("DEL", "a2", "b1")
    Raw(target)("MSET", "a3", 1, "c1", 1, "theirs", 1)
    [line] = warnings(copy, *flags)
    assert line.startswith("a3, c1: only in the target")
    assert Raw(target)("EXISTS", "a2", "b1") == 0


@routes((FELIXRESP, FELIXRESP), (REDIS, FELIXRESP))
@pytest.mark.parametrize("flags", [[], ["--match=jobs"]])
def test_other_databases_count_unless_the_url_names_one(kinds, flags, pair, tmp_path):
    source, target = pair(*kinds)
    Raw(source).pipeline([("XADD", "jobs", "*", "a", 1), ("MOVE", "jobs", 1)])
    copy = Copier(tmp_path, source, target)

    [line] = warnings(copy, *flags, status=NOT_FINAL)
    assert "names no database" in line

    for database in "/0", "?db=0", "/1":
        copy.urls[0] = source.url + database
        assert warnings(copy, *flags) == []


def test_a_run_with_database_0_continues_one_without(pair, tmp_path, monkeypatch):
    source, target = pair(FELIXRESP, FELIXRESP)
    monkeypatch.chdir(tmp_path)
    Raw(source)("RPUSH", "jobs", "a")
    assert run_copy([source.url, target.url]) == 0
    Raw(source)("LPOP", "jobs")

    assert run_copy([f"{source.url}/0", f"{target.url}/0"]) == 0

    assert Raw(target)("EXISTS", "jobs") == 0


def test_a_skipped_key_outranks_writes(pair, during, tmp_path):
    source, target = pair(FELIXRESP, FELIXRESP)
    Raw(source)("SET", "a", 1)
    Raw(target)("SET", "a", 2)
    during(lambda: Raw(source)("SET", "b", 1))

    assert "took writes" in warnings(Copier(tmp_path, source, target), status=1)[0]


def copy_in_mode_redis(source, target, directory):
    copy = Copier(directory, source, target)
    copy()
    Raw(target)("XGROUP", "CONFIG", "SET", "jobs", "workers", "mode", "redis")
    return copy


@pytest.mark.parametrize(
    ("kind", "end"),
    [
        (REDIS, "XACK jobs workers 1-0"),
        pytest.param(NEW, "XNACK jobs workers FAIL IDS 1 1-0", marks=pytest.mark.slow),
    ],
)
def test_its_acks_are_not_measured(kind, end, pair, tmp_path):
    source, target = pair(kind, FELIXRESP)
    hand_out(Raw(source), "jobs", "1-0")
    Raw(source)("XCLAIM", "jobs", "workers", "alice", 0, "1-0", "IDLE", HOUR_MS)
    copy = copy_in_mode_redis(source, target, tmp_path)
    copy()
    Raw(source)(end)

    assert warnings(copy) == []

    measured = measured_in(target)
    assert (measured[b"acks"], measured[b"longest-ack"]) == (0, 0)


def test_a_job_that_was_redelivered_is_measured_from_then(pair, tmp_path):
    source, target = pair(REDIS, FELIXRESP)
    hand_out(Raw(source), "jobs", "1-0")
    copy = copy_in_mode_redis(source, target, tmp_path)
    began_ms = claim_in(target)[b"since"]
    Raw(source)("XCLAIM", "jobs", "workers", "alice", 0, "1-0")
    until(lambda: Raw(target)("XPENDING", "jobs", "workers", "IDLE", 50, "-", "+", 1))

    copy()

    assert claim_in(target)[b"since"] > began_ms
    assert claim_in(target)[b"attempts"] == 2
    assert describe(target) == describe(source)


def claim_in(server):
    [claim] = Raw(server)("XGROUP", "CLAIMS", "jobs", "workers", "alice")
    return as_dict(claim)


def measured_in(server):
    described = as_dict(Raw(server)("XGROUP", "DESCRIBE", "jobs", "workers"))
    return as_dict(described[b"measured"])


def test_a_change_of_mode_resets_the_attempts_from_redis(pair, tmp_path):
    source, target = pair(REDIS, FELIXRESP)
    hand_out(Raw(source), "jobs", "1-0")
    Raw(source)("XCLAIM", "jobs", "workers", "alice", 0, "1-0", "RETRYCOUNT", 9)
    Copier(tmp_path, source, target)()
    assert claim_in(target)[b"attempts"] == 9

    copy_in_mode_redis(source, target, tmp_path)()
    Raw(target)("XGROUP", "CONFIG", "SET", "jobs", "workers", "mode", "lease")

    assert claim_in(target)[b"attempts"] == 1

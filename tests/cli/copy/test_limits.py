"""``felixresp copy`` of unusual streams, with few rights, and of unusual servers."""

from __future__ import annotations

import re
import socket
from pathlib import Path
from typing import Any

import pytest

from felixresp.cli.copy import stream_copy
from felixresp.client.errors import ReplyError
from felixresp.tools.queries.endpoint import Endpoint
from tests.cli.copy.servers import (
    FELIXRESP,
    NEW,
    OLD,
    REDIS,
    Copier,
    Pair,
    Raw,
    add,
    describe,
    hand_out,
    launch,
)
from tests.support.replies import as_dict
from tests.support.server_process import free_port
from tests.support.waiting import until

pytestmark = pytest.mark.slow(everywhere=True)

TOP = f"{2**64 - 1}-{2**64 - 1}"


@pytest.fixture
def in_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every stream is too large for DUMP."""
    monkeypatch.setattr(stream_copy, "_DUMP_MAX_BYTES", 0)


def fill_with_unusual_streams(ask: Raw) -> None:
    hand_out(ask, "extreme", "0-1", f"0-{2**64 - 1}", f"{2**63}-0", TOP)
    hand_out(ask, "a page", *(f"{number}-0" for number in range(1, 1000)), TOP)
    hand_out(ask, "rewound", "1-0", "2-0", "3-0")
    ask("XGROUP", "SETID", "rewound", "workers", "1-0")
    hand_out(ask, "retried", "1-0", "2-0")
    for id_, count in (("1-0", 0), ("2-0", 2**40)):
        ask("XCLAIM", "retried", "workers", "", 0, id_, "RETRYCOUNT", count, "JUSTID")
    for key, id_ in (("emptied", "5-0"), ("exhausted", TOP)):
        add(ask, key, id_)
        ask("XDEL", key, id_)
    add(ask, "ahead", "1-0")
    ask("XGROUP", "CREATE", "ahead", "far", TOP)
    ask("XGROUP", "CREATE", "ahead", "counted", "9-0", "ENTRIESREAD", 1)
    add(ask, "counters", "1-0")
    ask("XSETID", "counters", "9-9", "ENTRIESADDED", 2**62, "MAXDELETEDID", "7-0")
    ask("XGROUP", "CREATE", "never used", "", 0, "MKSTREAM")
    ask("XGROUP", "CREATE", "never used", "felixresp-copy", 0)
    ask("XADD", b"\0\xff\r\n", "1-0", "", "", b"\xfe", b"\0", "", "again")
    ask("XADD", "", "1-0", "MAXLEN", "*")
    add(ask, "huge", "1-0", "2-0", value=b"x" * 5 * 2**20)


@pytest.mark.usefixtures("in_pieces")
@pytest.mark.parametrize(
    "kinds",
    [(OLD, FELIXRESP), (NEW, FELIXRESP), (FELIXRESP, OLD), (FELIXRESP, FELIXRESP)],
    ids="-".join,
)
@pytest.mark.slow
def test_any_valid_stream_is_copied(
    kinds: tuple[str, str], pair: Pair, tmp_path: Path
) -> None:
    source, target = pair(*kinds)
    copy = Copier(tmp_path, source, target)
    fill_with_unusual_streams(Raw(source))

    for _ in range(2):
        copy()
        assert (copy.status, copy.left) == (0, "")
        expected, copied = describe(source), describe(target)
        assert [key for key in expected if copied.get(key) != expected[key]] == []
        Raw(source)("XACK", "a page", "workers", "5-0")
        Raw(source)("XDEL", "ahead", "1-0")


def test_pending_entries_that_were_deleted_are_counted(
    pair: Pair, tmp_path: Path
) -> None:
    source, target = pair(REDIS, FELIXRESP)
    hand_out(Raw(source), "jobs", "1-0", "2-0")
    Raw(source)("XDEL", "jobs", "1-0")

    assert Copier(tmp_path, source, target)()["pending without an entry"] == 1

    assert Raw(target)("XPENDING", "jobs", "workers")[:3] == [1, b"2-0", b"2-0"]


def test_entries_that_redis_was_given_back_stay_unclaimed(
    pair: Pair, tmp_path: Path
) -> None:
    source, target = pair(NEW, FELIXRESP)
    copy = Copier(tmp_path, source, target)
    hand_out(Raw(source), "jobs", "1-0", "2-0", "3-0")
    for id_, mode in (("1-0", "SILENT"), ("2-0", "FAIL"), ("3-0", "FATAL")):
        Raw(source)("XNACK", "jobs", "workers", mode, "IDS", 1, id_)

    for _ in range(2):
        copy()
        assert (copy.status, copy.left) == (0, "")
        pending = "XPENDING", "jobs", "workers", "-", "+", 9
        assert Raw(target)(*pending) == Raw(source)(*pending)

    read = "XREADGROUP", "GROUP", "workers", "bob", "STREAMS", "jobs", ">"
    assert [id_ for id_, _ in Raw(target)(*read)[0][1]] == [b"1-0", b"2-0"]
    assert Raw(target)("XDLQ", "LEN", "jobs", "workers") == 1


def test_a_stream_that_began_anew_with_the_same_ids_is_replaced(
    pair: Pair, tmp_path: Path
) -> None:
    source, target = pair(REDIS, FELIXRESP)
    copy = Copier(tmp_path, source, target)
    for value in ("first", "second"):
        Raw(source)("DEL", "jobs")
        add(Raw(source), "jobs", "1-0", "2-0", value=value)
        copy()

    assert describe(target) == describe(source)


def test_an_entry_that_the_target_refused_leaves_no_gap(
    pair: Pair, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A server that is short of room may take the next entry again."""
    source, target = pair(REDIS, FELIXRESP)
    copy = Copier(tmp_path, source, target)
    add(Raw(source), "jobs", "1-0", "2-0", "3-0")
    ask_all = Endpoint.ask_all

    def refusing(end: Endpoint, requests: list[Any]) -> list[Any]:
        if len(requests) != 3 or requests[0][0] != "XADD":
            return ask_all(end, requests)
        first, last = ask_all(end, requests[::2])
        return [first, ReplyError("OOM"), last]

    with monkeypatch.context() as patch:
        patch.setattr(Endpoint, "ask_all", refusing)
        copy()
    assert copy.left == "skipped jobs: OOM\n"
    copy()

    assert describe(target) == describe(source)


@pytest.mark.slow
def test_an_entry_that_is_too_large_for_the_target_names_the_setting(
    pair: Pair, tmp_path: Path
) -> None:
    source = pair(REDIS, FELIXRESP)[0]
    add(Raw(source), "jobs", "1-0", value=b"x" * 20 * 2**20)
    with launch(FELIXRESP, tmp_path, "--proto-max-bulk-len", "1mb") as target:
        copy = Copier(tmp_path, source, target)
        copy()

    assert copy.status == 1
    assert "proto-max-bulk-len" in copy.left


@pytest.mark.usefixtures("in_pieces")
@pytest.mark.parametrize(
    ("kinds", "omitted"),
    [
        ((FELIXRESP, FELIXRESP), []),
        ((NEW, FELIXRESP), ["XADD IDMP"]),
        ((FELIXRESP, OLD), ["XADD IDMP", "IDMP-DURATION"]),
    ],
)
def test_idempotent_ids_and_their_settings_are_copied_or_named(
    kinds: tuple[str, str], omitted: list[str], pair: Pair, tmp_path: Path
) -> None:
    source, target = pair(*kinds)
    copy, ask, there = Copier(tmp_path, source, target), Raw(source), Raw(target)
    job = "XADD", "jobs", "IDMP", "shop", "order-17", "*", "a", 1
    add(ask, "jobs", "1-0")
    copy()
    ask("XCFGSET", "jobs", "IDMP-DURATION", 3600, "IDMP-MAXSIZE", 7)
    copy()
    if kinds[1] == FELIXRESP:
        facts = as_dict(there("XINFO", "STREAM", "jobs"))
        assert (facts[b"idmp-duration"], facts[b"idmp-maxsize"]) == (3600, 7)
    id_ = ask(*job)

    for _ in range(2):
        copy()
        assert copy.status == 0
        said = r"^partly copied jobs: .*?(XADD IDMP|IDMP-DURATION)"
        assert re.findall(said, copy.output, re.MULTILINE) == omitted
    if not omitted:
        assert there(*job) == id_


@pytest.mark.parametrize("whole_bytes", [0, 2**20])
def test_settings_and_pauses_of_groups_follow_the_source(
    whole_bytes: int, pair: Pair, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stream_copy, "_DUMP_MAX_BYTES", whole_bytes)
    source, target = pair(FELIXRESP, FELIXRESP)
    copy, group = Copier(tmp_path, source, target), ("jobs", "workers")
    hand_out(Raw(source), "jobs", "1-0")

    for change in (
        ("XGROUP", "PAUSE", *group),
        ("XADD", "jobs", "2-0", "a", 1),
        ("XACK", *group, "1-0"),
        ("XGROUP", "CONFIG", "SET", *group, "max-attempts", 9),
        ("XGROUP", "RESUME", *group),
    ):
        Raw(source)(*change)
        copy()
        assert (copy.status, copy.left) == (0, "")
        old, new = (
            as_dict(Raw(s)("XGROUP", "DESCRIBE", *group)) for s in (source, target)
        )
        for name in (b"paused", b"settings", b"claimed"):
            assert new[name] == old[name], change


@pytest.mark.parametrize(
    "kind", [pytest.param(REDIS, marks=pytest.mark.slow), FELIXRESP]
)
@pytest.mark.parametrize(
    ("side", "rules", "left"),
    [
        (0, "~jobs* +@all", {"theirs"}),
        (0, "~jobs* %W~theirs +@all", {"theirs"}),
        (0, "~* +@all -@dangerous", set()),
        (0, "~* +@all -xinfo", {"jobs"}),
        (0, "~* +@all -pexpiretime", {"jobs", "jobs:last", "theirs"}),
        (1, "~jobs* +@all", {"theirs"}),
        (1, "~jobs* %R~theirs +@all", {"theirs"}),
        (1, "~* +@all -@dangerous", set()),
    ],
)
def test_a_user_copies_what_its_rights_allow_and_the_rest_is_named(
    kind: str, side: int, rules: str, left: set[str], pair: Pair, tmp_path: Path
) -> None:
    ends = source, target = pair(kind, FELIXRESP)
    hand_out(Raw(source), "jobs", "1-0")
    Raw(source)("MSET", "jobs:last", 1, "theirs", 2)
    Raw(ends[side])("ACL", "SETUSER", "mover", "reset", "on", ">pw", *rules.split())
    copy = Copier(tmp_path, source, target)
    copy.urls[side] += "?username=mover&password=pw"

    for _ in range(2):
        copy()
        assert set(re.findall("^skipped (.*?): ", copy.left, re.MULTILINE)) == left
        # Without INFO on the source, the copy cannot rule out writes.
        if side == 0 and "-@dangerous" in rules:
            assert copy.status == 3
        else:
            assert copy.status == bool(left)
    expected = {k: v for k, v in describe(source).items() if k.decode() not in left}
    assert describe(target) == expected


def test_without_info_a_server_is_not_replaced_by_itself(
    pair: Pair, tmp_path: Path
) -> None:
    server = pair(REDIS, FELIXRESP)[0]
    add(Raw(server), "jobs", "1-0")
    Raw(server)("ACL", "SETUSER", "mover", "reset", "on", ">pw", "~*", "+@all", "-info")
    copy = Copier(tmp_path, server, server)
    copy.urls[0] += "?username=mover&password=pw"

    copy("--replace")

    assert "+info" in copy.left
    assert Raw(server)("XLEN", "jobs") == 1


def test_databases_named_by_an_option_have_notes_of_their_own(
    pair: Pair, tmp_path: Path
) -> None:
    """With the same notes, the second run would delete what the first one copied."""
    source, target = pair(REDIS, FELIXRESP)
    copy = Copier(tmp_path, source, target)
    for number in (1, 2):
        Raw(source)("SET", number, "value")
        Raw(source)("MOVE", number, number)
        copy.urls[0] = f"{source.url}?db={number}"
        copy()

    assert list(describe(target)) == [b"1", b"2"]


@pytest.mark.slow
def test_one_node_of_a_cluster_is_copied_only_on_request(
    pair: Pair, tmp_path: Path
) -> None:
    """This node has half of the slots, and does not wait for the other half."""
    target = pair(REDIS, FELIXRESP)[1]
    cluster = "--cluster-enabled", "yes", "--cluster-require-full-coverage", "no"
    bus = "--cluster-port", str(free_port())
    with launch(REDIS, tmp_path, *cluster, *bus) as node:
        ask = Raw(node)
        ask("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
        until(lambda: b"cluster_state:ok" in ask("CLUSTER", "INFO"))
        ask("SET", "b", 1)
        ask("SET", "c", 2)
        copy, back = Copier(tmp_path, node, target), Copier(tmp_path, target, node)

        for refused in (copy, back):
            refused()
            assert refused.status == 1
            assert "one node of a Redis Cluster" in refused.left
        assert describe(target) == {}
        copy("--node-only")
        assert (copy.status, describe(target)) == (0, describe(node))


def test_a_sentinel_is_refused(pair: Pair, tmp_path: Path) -> None:
    file = tmp_path / "sentinel.conf"
    file.touch()
    with launch(REDIS, tmp_path, str(file), "--sentinel") as sentinel_server:
        copy = Copier(tmp_path, sentinel_server, pair(REDIS, FELIXRESP)[1])
        copy()

    assert "is a Sentinel" in copy.left


def test_a_run_that_loses_its_connection_says_how_to_go_on(
    pair: Pair, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, target = pair(REDIS, FELIXRESP)
    copy = Copier(tmp_path, source, target)
    add(Raw(source), "jobs", *(f"{number}-0" for number in range(1, 30)))
    send = Endpoint.send

    def cutting(end: Endpoint, data: bytes) -> None:
        if b"XADD" in data and b"20-0" in data:
            end._connection.shutdown(socket.SHUT_RDWR)
        send(end, data)

    with monkeypatch.context() as patch:
        patch.setattr(Endpoint, "send", cutting)
        copy()
    assert copy.status == 1
    assert "run the same command to resume" in copy.left
    copy()

    assert describe(target) == describe(source)

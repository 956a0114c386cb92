"""``felixresp copy`` of hashes, lists, sets, sorted sets, functions and scripts."""

from __future__ import annotations

import re
import socket

import pytest

from felixresp.tools.queries.endpoint import Endpoint
from tests.cli.copy.servers import (
    FELIXRESP,
    NEW,
    OLD,
    REDIS,
    Copier,
    Raw,
    describe,
    routes,
)
from tests.support.replies import as_dict
from tests.support.waiting import until

ROUTES = [
    (OLD, FELIXRESP),
    (NEW, FELIXRESP),
    (FELIXRESP, OLD),
    (FELIXRESP, NEW),
    (FELIXRESP, FELIXRESP),
]
FAR_MS = 4 * 10**12
SCORES = (
    "-inf",
    "-0",
    "0.1",
    "1e-7",
    "7365655646339075",
    "1.7976931348623157e308",
    "inf",
)
LIBRARY = "#!lua name={}\nredis.register_function('{}', function() return {} end)"


def fill(ask, prefix, count):
    names = [b"\xff%d" % number for number in range(count - 1)] + [b""]
    ask("RPUSH", prefix + "list", *(name[:2] for name in names))
    ask("SADD", prefix + "set", *names)
    ask("HSET", prefix + "hash", *(word for name in names for word in (name, name * 2)))
    scored = [(SCORES[at % len(SCORES)], name) for at, name in enumerate(names)]
    ask("ZADD", prefix + "zset", *(word for each in scored for word in each))
    for kind in ("list", "hash"):
        ask("PEXPIREAT", prefix + kind, FAR_MS)


def skipped(copy):
    return sorted(re.findall("^skipped (.*?): ", copy.left, re.MULTILINE))


@pytest.mark.slow
@routes(*ROUTES)
def test_collections_of_any_size_follow_their_source(kinds, pair, tmp_path):
    source, target = pair(*kinds)
    copy, ask = Copier(tmp_path, source, target), Raw(source)
    sizes = {"small ": 8, "page ": 1000, "large ": 1300}
    for prefix, count in sizes.items():
        fill(ask, prefix, count)

    assert copy()["values written"] == 12
    assert describe(target) == describe(source)
    assert copy() == {"keys": 12}

    for prefix in ("small ", "large "):
        ask("LMOVE", prefix + "list", prefix + "list", "LEFT", "RIGHT")
        ask("SREM", prefix + "set", "")
        ask("PERSIST", prefix + "hash")
        ask("ZADD", prefix + "zset", "0.10000000000000002", b"\xff2")
    ask("DEL", "page hash", "page set")
    ask("RENAME", "page list", "page zset")
    counts = copy()

    assert (counts["values written"], counts["keys deleted"]) == (9, 4)
    assert (copy.status, copy.left) == (0, "")
    assert describe(target) == describe(source)


@routes(*ROUTES[1:])
def test_fields_keep_their_expiry_or_the_loss_is_named(kinds, pair, tmp_path):
    source, target = pair(*kinds)
    copy, ask = Copier(tmp_path, source, target), Raw(source)
    names = [f"f{number}" for number in range(1200)]
    for key, fields in (("large", names), ("small", names[:3])):
        ask("HSET", key, *(word for name in fields for word in (name, 1)))
        ask("HPEXPIREAT", key, FAR_MS, "FIELDS", len(fields[::2]), *fields[::2])

    for later_ms in (1, 2):
        ask("HPEXPIREAT", "small", FAR_MS + later_ms, "FIELDS", 1, "f0")
        copy()
        assert (copy.status, describe(target)) == (0, describe(source))
        assert ("without the expiry of its fields" in copy.output) == (kinds[1] == OLD)
        for key in ("large", "small") if kinds[1] != OLD else ():
            times = "HPEXPIRETIME", key, "FIELDS", len(names), *names
            assert Raw(target)(*times) == ask(*times)


@pytest.mark.parametrize("size", [3, 1200])
def test_set_members_that_expire_are_named(size, pair, tmp_path, monkeypatch):
    """The tests have no Redis 8.12. So a script answers for its SPEXPIRETIME, by which
    the last member expires."""
    source, target = pair(REDIS, FELIXRESP)
    members = [b"m%d" % number for number in range(size)]
    Raw(source)("SADD", "slots", *members)
    Raw(source)("SADD", "lasting", "a", "b")
    ask_all = Endpoint.ask_all

    def as_script(request):
        if request[0] != "SPEXPIRETIME":
            return request
        times = [FAR_MS if name == members[-1] else -1 for name in request[4:]]
        return "EVAL_RO", f"return {{{','.join(map(str, times))}}}", 0

    def ask_all_of_8_12(endpoint, requests):
        is_source = endpoint.url.port == source.port
        return ask_all(endpoint, map(as_script, requests) if is_source else requests)

    monkeypatch.setattr(Endpoint, "ask_all", ask_all_of_8_12)
    copy = Copier(tmp_path, source, target)
    for _ in range(2):
        copy()
        assert (copy.status, describe(target)) == (3, describe(source))
        assert "partly copied slots: without the expiry of its members" in copy.output


def test_a_field_that_expired_in_the_target_is_no_foreign_change(pair, tmp_path):
    source, target = pair(NEW, FELIXRESP)
    copy, ask, there = Copier(tmp_path, source, target), Raw(source), Raw(target)
    for key in ("expired", "theirs"):
        ask("HSET", key, "stays", 1, "goes", 1)
        ask("HPEXPIREAT", key, FAR_MS, "FIELDS", 1, "goes")
    copy()
    there("HPEXPIRE", "expired", 1, "FIELDS", 1, "goes")
    there("HSETEX", "theirs", "PXAT", FAR_MS, "FIELDS", 1, "goes", 2)
    until(lambda: there("HLEN", "expired") == 1)
    ask("HSET", "expired", "stays", 2)

    copy()

    assert skipped(copy) == ["theirs"]
    assert there("HGET", "expired", "stays") == b"2"


def test_collections_that_others_changed_are_left(pair, tmp_path):
    source, target = pair(REDIS, FELIXRESP)
    copy, ask, there = Copier(tmp_path, source, target), Raw(source), Raw(target)
    fill(ask, "", 3)
    copy()
    there("RPUSH", "list", "theirs")
    there("SADD", "set", "theirs")
    ask("DEL", "set")
    ask("HSET", "hash", "more", 1)

    copy()
    assert skipped(copy) == ["list", "set"]
    assert (there("LLEN", "list"), there("SCARD", "set")) == (4, 4)
    copy("--replace")
    assert describe(target) == describe(source)


@pytest.mark.slow
def test_a_list_of_large_elements_goes_in_bounded_steps_and_resumes(
    pair, tmp_path, monkeypatch
):
    source, target = pair(REDIS, FELIXRESP)
    copy, send, sizes = Copier(tmp_path, source, target), Endpoint.send, []
    Raw(source)("RPUSH", "list", *(b"%0200000d" % number for number in range(60)))

    def cutting(end, data):
        sizes.extend([len(data)] * (b"RPUSH" in data))
        if len(sizes) == 3 and b"RPUSH" in data:
            end._connection.shutdown(socket.SHUT_RDWR)
        send(end, data)

    monkeypatch.setattr(Endpoint, "send", cutting)
    copy()
    assert copy.status == 1
    assert 0 < Raw(target)("LLEN", "list") < 60
    copy()

    assert (copy.status, describe(target)) == (0, describe(source))
    assert max(sizes) < 5 * 2**20


@pytest.mark.parametrize("kinds", ROUTES, ids="-".join)
def test_libraries_follow_their_source_and_foreign_ones_stay(kinds, pair, tmp_path):
    source, target = pair(*kinds)
    copy, ask, there = Copier(tmp_path, source, target), Raw(source), Raw(target)
    for name in ("kept", "changed", "gone", "theirs"):
        ask("FUNCTION", "LOAD", LIBRARY.format(name, name, 1))
    there("FUNCTION", "LOAD", LIBRARY.format("theirs", "theirs", 7))

    assert copy("--match", "jobs*") == {}
    assert copy()["libraries written"] == 3
    ask("FUNCTION", "DELETE", "gone")
    ask("FUNCTION", "LOAD", "REPLACE", LIBRARY.format("changed", "gone", 2))

    assert copy() == {"libraries deleted": 1, "libraries written": 1}
    assert skipped(copy) == ["library theirs"]
    assert [there("FCALL", f, 0) for f in ("kept", "gone", "theirs")] == [1, 2, 7]
    copy("--replace")
    assert (copy.status, there("FCALL", "theirs", 0)) == (0, 1)


@pytest.mark.parametrize("kind", [REDIS, FELIXRESP])
@pytest.mark.slow
def test_the_scripts_of_felixresp_are_copied(kind, pair, tmp_path):
    source, target = pair(FELIXRESP, kind)
    copy, ask, there = Copier(tmp_path, source, target), Raw(source), Raw(target)
    padding = "-" * 2**21  # Three of these are more than a page.
    loaded = [ask("SCRIPT", "LOAD", f"return {n} {padding}") for n in range(3)]
    ask("SCRIPT", "LOAD", f"return 3 {padding}")
    assert len(as_dict(ask("SCRIPT", "LIST"))) == 2
    ask("EVAL", "return 'evaluated'", 0)

    assert copy() == {"scripts written": 5}
    assert [there("EVALSHA", sha1, 0) for sha1 in loaded] == [0, 1, 2]
    assert copy() == {}

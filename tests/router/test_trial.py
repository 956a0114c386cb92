"""The only shard counts a request exactly if several shards do not serve it alike."""

from __future__ import annotations

import pytest

from felixresp.commands.sharding.spread import FOR_ALL_SHARDS
from felixresp.router import health
from tests.router.running import Cluster
from tests.support.waiting import WAIT_S

pytestmark = pytest.mark.slow(everywhere=True)

# Of four shards, 0 has "b", 2 has "c", and 3 has "a" and "d". Database 1 is on shard 1.
DATA = "SET a 1; SET b 2; SET c 3; SET d 4; SET {a}2 5; SELECT 1; MSET a 6 b 7"
LIBRARY = (
    '"#!lua name=l\nredis.register_function('
    "'get', function(k, a) return redis.call('GET', a[1]) end)\""
)


def script(*calls):
    listed = ", ".join(f"redis.call({str(call.split())[1:-1]})" for call in calls)
    return f'EVAL "return {{{listed}}}"'


PROGRAMS = [
    "GET a; MGET a b c; EXISTS a b; DEL a b; DBSIZE; FLUSHDB; DBSIZE",
    "MSET a 1 b 2",
    "MSET a 1 d 2",
    "MSET a 1 {a}2 2",
    "RENAME a b",
    "MOVE c 1",
    "COPY c c DB 1",
    "SWAPDB 0 1",
    "RPUSH l a; SORT l BY nosort GET *",
    "SSUBSCRIBE a b",
    *(
        f"{select}{program}"
        for select in ("", "SELECT 1; ")
        for program in (
            f"{script('GET a')} 0",
            f"{script('GET a')} 1 a",
            f"{script('GET {a}2')} 1 a",
            f"{script('GET b')} 1 a",
            f"{script('GET a', 'GET b')} 0",
            f"{script('PING', 'ECHO x')} 0",
            f"{script('DBSIZE')} 0",
            f"{script('DBSIZE')} 1 a",
            f"{script('KEYS b*')} 0",
            f"{script('KEYS {a}*')} 1 a",
            f"{script('KEYS {a}*')} 1 b",
            f"{script('SCAN 0 MATCH {a}* COUNT 99')} 1 a",
            f"{script('SCAN 0 MATCH b COUNT 99')} 1 a",
            f"{script('FLUSHDB')} 0; DBSIZE",
            f"{script('FLUSHALL')} 0",
            f"{script('SELECT 2', 'GET a')} 0",
            f"{script('SELECT 3', 'DBSIZE')} 0",
            f"{script('SPUBLISH b hi')} 1 a",
            "FCALL get 0 a",
            "FCALL get 1 a {a}2",
            f"MULTI; GET a; {script('GET {a}2')} 0; EXEC",
            f"MULTI; {script('GET a')} 0; EXEC",
            "MULTI; PING; GET a; GET {a}2; EXEC",
            "MULTI; GET a; GET b; EXEC",
            "MULTI; GET a; GET b; DISCARD",
            "MULTI; MGET a b; EXEC",
            "MULTI; DBSIZE; EXEC",
            "MULTI; KEYS a; EXEC",
            "MULTI; FLUSHDB; EXEC",
            "MULTI; FLUSHALL; EXEC",
            "MULTI; CONFIG SET timeout 0; EXEC",
            "MULTI; CONFIG GET timeout; EXEC",
            "MULTI; SELECT 2; EXEC",
            "MULTI; SELECT 1; EXEC",
            "MULTI; SPUBLISH a hi; GET b; EXEC",
            "MULTI; SPUBLISH a hi; EXEC",
            "MULTI; SCRIPT LOAD 'return 1'; EXEC; SELECT 0;"
            " EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 1 a",
            "WATCH a {a}2; MULTI; GET a; EXEC",
            "WATCH a b",
            "WATCH a; WATCH b; UNWATCH",
            "WATCH a; UNWATCH; WATCH b; GET a",
            "WATCH a; MULTI; GET b; EXEC",
            "WATCH a; SELECT 2; MULTI; PING; EXEC",
            "MONITOR",
            "CLIENT TRACKING ON",
            "CLIENT TRACKING OFF",
            "CLIENT TRACKING ON; SELECT 2",
        )
    ),
]


@pytest.fixture(scope="module")
def clusters():
    with (
        pytest.MonkeyPatch.context() as patch,
        Cluster(1) as one,
        Cluster(4) as several,
    ):
        patch.setattr(health, "_LATE_S", WAIT_S)
        for cluster in (one, several):
            assert cluster.connect().one(f"FUNCTION LOAD {LIBRARY}") == b"$1\r\nl\r\n"
        yield one, several


def counted(cluster):
    return cluster.shards[0].look(lambda server: server.shard.cross_slot_requests)


def play(cluster, program):
    """The replies, and whether anything was counted."""
    with cluster.connect() as client:
        client.ask("FLUSHALL", "SCRIPT FLUSH", *DATA.split(";"))
    before = counted(cluster)
    with cluster.connect() as client:
        replies = [client.one(line) for line in program.split(";")]
    return replies, counted(cluster) > before


@pytest.mark.parametrize(
    "program",
    [
        pytest.param(program, marks=pytest.mark.slow if at % 3 else ())
        for at, program in enumerate(PROGRAMS)
    ],
)
def test_what_differs_with_several_shards_is_counted(clusters, program):
    (alone, is_counted), (spread, _) = (play(each, program) for each in clusters)

    assert not any(reply.startswith(b"-") for reply in alone), alone
    assert is_counted == (spread != alone), (alone, spread)


def test_no_command_for_all_shards_passes_in_a_transaction(clusters):
    one, _ = clusters
    for name in sorted(FOR_ALL_SHARDS):
        words = name.decode().split("|")
        with one.connect() as client:
            arity = int(client.call(b"COMMAND", b"INFO", name).parts[0].parts[1].text)
            before = counted(one)
            client.ask("MULTI", " ".join(words + ["0"] * (abs(arity) - len(words))))

        assert counted(one) == before + 1, name


@pytest.mark.parametrize("db", [0, 1])
def test_a_transactions_shard_channel_is_counted_outside_database_0(clusters, db):
    _, is_counted = play(clusters[0], f"SELECT {db}; MULTI; SSUBSCRIBE a; DISCARD")

    assert is_counted == bool(db)


@pytest.mark.parametrize("db", [1, 2])
def test_tracking_is_counted_if_it_redirects_to_another_database(clusters, db):
    one, _ = clusters
    with one.connect() as target:
        target.one(f"SELECT {db}")
        id_ = target.call(b"CLIENT", b"ID").text.decode()

        _, is_counted = play(one, f"SELECT 1; CLIENT TRACKING ON REDIRECT {id_}")

    assert is_counted == (db != 1)

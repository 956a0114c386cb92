"""MULTI, EXEC, DISCARD, WATCH, UNWATCH."""

from __future__ import annotations

import gc
from collections.abc import Callable
from dataclasses import replace

import pytest

from felixresp.commands.args import Args
from felixresp.commands.command import Command
from felixresp.commands.context import Answer, Block, Context, Monitor, Outcome
from felixresp.commands.fast_path import FAST_PATHS
from felixresp.commands.table import COMMANDS
from felixresp.engine.errors import NotResident
from felixresp.engine.streams.stream import Stream
from felixresp.protocol.reply import NIL_ARRAY, OK, PONG, QUEUED, Error
from tests.commands.driver import Driver

EXECABORT = "EXECABORT Transaction discarded because of previous errors."


def run(driver: Driver, *lines: str) -> list[Answer]:
    return [driver.run(line) for line in lines]


def queue(driver: Driver, handler: Callable[[Context, Args], Answer]) -> None:
    """Let EXEC run GET with another handler."""
    driver.run("MULTI")
    command = Command(replace(COMMANDS[b"get"].row, handler=handler))
    driver.client.queued = [(command, [b"GET", b"a"])]


def test_what_is_queued_runs_at_exec(driver: Driver) -> None:
    assert run(driver, "MULTI", "SET a 1", "GET a", "GET b") == [OK, *[QUEUED] * 3]
    assert driver.keyspace.size(0) == 0

    assert driver.run("EXEC") == [OK, b"1", None]
    assert driver.run("PING") == PONG


def test_an_error_inside_does_not_stop_the_rest(driver: Driver) -> None:
    driver.keyspace.create_stream(0, b"s")
    run(driver, "MULTI", "GET s", "SET a x EX x", "SET a 1")

    answer = driver.run("EXEC")

    assert isinstance(answer, list)
    assert [type(reply) is Error for reply in answer] == [True, True, False]
    assert driver.run("GET a") == b"1"


def test_an_empty_transaction_answers_an_empty_array(driver: Driver) -> None:
    assert run(driver, "MULTI", "EXEC") == [OK, []]


@pytest.mark.parametrize("line", ["FOO", "SET a", "CLIENT FOO", "DISCARD x", "MULTI x"])
def test_a_bad_command_spoils_the_transaction(driver: Driver, line: str) -> None:
    driver.run("MULTI")
    driver.error(line)

    assert driver.run("SET a 1") == QUEUED
    assert driver.error("EXEC") == EXECABORT
    assert driver.error("EXEC") == "ERR EXEC without MULTI"
    assert driver.run("EXISTS a") == 0


def test_a_spoiled_transaction_comes_before_a_touched_key(driver: Driver) -> None:
    run(driver, "WATCH a", "SET a 1", "MULTI")
    driver.error("FOO")

    assert driver.error("EXEC") == EXECABORT


def test_multi_and_watch_inside_multi_are_refused_but_spoil_nothing(
    driver: Driver,
) -> None:
    driver.run("MULTI")

    assert driver.error("MULTI") == "ERR MULTI calls can not be nested"
    assert driver.error("WATCH a") == "ERR WATCH inside MULTI is not allowed"
    assert driver.run("PING") == QUEUED
    assert driver.run("EXEC") == [PONG]


def test_exec_with_an_argument_ends_the_transaction(driver: Driver) -> None:
    run(driver, "MULTI", "PING")

    assert driver.error("EXEC x") == (
        "EXECABORT Transaction discarded because of: "
        "wrong number of arguments for 'exec' command"
    )
    assert driver.run("PING") == PONG


def test_shutdown_is_not_queued(driver: Driver) -> None:
    driver.run("MULTI")

    text = driver.error("SHUTDOWN NOSAVE")

    assert text == "ERR Command not allowed inside a transaction"
    assert driver.error("EXEC") == EXECABORT


def test_discard_forgets_what_was_queued_and_watched(driver: Driver) -> None:
    run(driver, "WATCH a", "MULTI", "SET a 1")

    assert driver.run("DISCARD") == OK
    assert driver.client.watched == {}
    assert driver.error("DISCARD") == "ERR DISCARD without MULTI"
    assert driver.error("EXEC") == "ERR EXEC without MULTI"
    assert driver.run("EXISTS a") == 0


@pytest.mark.parametrize(
    "touch", ["SET a 2", "DEL a", "EXPIRE a 100", "RENAME a b", "FLUSHALL", "SET a 1"]
)
def test_a_watched_key_that_was_touched_stops_exec(driver: Driver, touch: str) -> None:
    other = driver.connect()
    run(driver, "SET a 1", "WATCH a", "MULTI", "SET c 1")
    driver.run(touch, other)

    assert driver.run("EXEC") is NIL_ARRAY
    assert driver.run("EXISTS c") == 0
    assert run(driver, "MULTI", "PING", "EXEC")[-1] == [PONG]


def test_a_watched_key_that_expired_stops_exec(driver: Driver) -> None:
    run(driver, "SET a 1 PX 10", "WATCH a", "MULTI", "PING")
    driver.wall_ms += 10

    assert driver.run("EXEC") is NIL_ARRAY


def test_a_watched_key_nobody_touched_lets_exec_run(driver: Driver) -> None:
    run(driver, "SET a 1", "WATCH a a b", "GET a", "SET c 1", "MULTI", "GET a")

    assert driver.run("EXEC") == [b"1"]
    assert driver.client.watched == {}


def test_a_trim_that_finds_no_entry_touches_no_watched_key(driver: Driver) -> None:
    driver.script("XADD s 1 f v\nXADD s 2 f v\nXDEL s 2\nXTRIM s MINID 2")
    run(driver, "WATCH s", "XTRIM s MINID 3", "MULTI", "XLEN s")

    assert driver.run("EXEC") == [0]


def test_a_key_is_watched_in_its_own_database(driver: Driver) -> None:
    run(driver, "WATCH a", "SELECT 1", "SET a 1", "MULTI", "PING")

    assert driver.run("EXEC") == [PONG]


def test_watching_again_keeps_the_first_look(driver: Driver) -> None:
    run(driver, "WATCH a", "SET a 1", "WATCH a", "MULTI", "PING")

    assert driver.run("EXEC") is NIL_ARRAY


def test_unwatch_forgets(driver: Driver) -> None:
    run(driver, "WATCH a", "SET a 1", "UNWATCH", "MULTI", "PING")

    assert driver.run("EXEC") == [PONG]


def test_unwatch_inside_multi_comes_too_late(driver: Driver) -> None:
    run(driver, "WATCH a", "SET a 1", "MULTI")

    assert driver.run("UNWATCH") == QUEUED
    assert driver.run("EXEC") is NIL_ARRAY


def test_effects_of_the_inner_commands_come_with_the_replies(driver: Driver) -> None:
    driver.connect()
    run(driver, "MULTI", "PING", "CLIENT KILL ID 2")

    answer = driver.run("EXEC")

    assert isinstance(answer, Outcome)
    assert answer.reply == [PONG, 1]
    assert len(answer.effects) == 1


def test_monitor_is_refused_inside(driver: Driver) -> None:
    run(driver, "MULTI", "MONITOR")

    answer = driver.run("EXEC")

    assert answer == [Error(b"ERR MONITOR isn't allowed for DENY BLOCKING client")]
    outside = driver.run("MONITOR")
    assert isinstance(outside, Outcome)
    assert isinstance(outside.effects[0], Monitor)


def test_nothing_blocks_inside(driver: Driver) -> None:
    seen: list[bool] = []

    def blocking(ctx: Context, _args: Args) -> Answer:
        seen.append(ctx.in_multi)
        return Block((b"a",), None)

    context = driver.context()
    queue(driver, blocking)

    assert driver.run("EXEC", context=context) == [NIL_ARRAY]
    assert seen == [True]
    assert context.in_multi is False


def test_a_cold_read_inside_is_loaded_at_once(driver: Driver) -> None:
    stream = driver.keyspace.create_stream(0, b"s")
    calls: list[Stream] = []

    def cold(_ctx: Context, _args: Args) -> Answer:
        calls.append(stream)
        if len(calls) == 1:
            raise NotResident(stream, ())
        return 1

    queue(driver, cold)

    assert driver.run("EXEC") == [1]
    assert len(driver.server.loaded) == 1


def test_a_cold_read_by_the_short_way_is_loaded_at_once(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    driver.script("XADD s 1-0 f v\nMULTI\nXREAD STREAMS s 0\nSET a 1")
    stream = driver.keyspace.stream(0, b"s")
    assert stream is not None
    tried: list[list[bytes]] = []

    def cold(_ctx: Context, words: list[bytes]) -> Answer:
        tried.append(words)
        raise NotResident(stream, ())

    monkeypatch.setitem(FAST_PATHS, b"XREAD", cold)

    read, set_ = driver.show("EXEC")

    assert read == [["s", [["1-0", ["f", "v"]]]]]
    assert set_ == "OK"
    assert len(tried) == len(driver.server.loaded) == 1


def test_lost_objects_are_not_looked_for_inside(driver: Driver) -> None:
    searching: list[bool] = []

    def look(_ctx: Context, _args: Args) -> Answer:
        searching.append(gc.isenabled())
        return 1

    def fail(_ctx: Context, _args: Args) -> Answer:
        raise ZeroDivisionError

    queue(driver, look)
    assert driver.run("EXEC") == [1]
    assert (searching, gc.isenabled()) == ([False], True)

    queue(driver, fail)
    with pytest.raises(ZeroDivisionError):
        driver.run("EXEC")
    assert gc.isenabled()


def test_a_full_disk_refuses_the_whole_transaction(driver: Driver) -> None:
    run(driver, "MULTI", "PING", "SET a 1")
    driver.server.space.full = True

    assert driver.error("EXEC").startswith(
        "EXECABORT Transaction discarded because of: MISCONF No space"
    )
    assert driver.run("PING") == PONG


def test_the_bytes_that_may_be_queued_are_bounded(driver: Driver) -> None:
    driver.settings.client_query_buffer_limit = 1000
    driver.run("MULTI")

    assert driver.run([b"SET", b"a", b"x" * 500]) == QUEUED
    text = driver.error([b"SET", b"a", b"x" * 500])

    assert text == "ERR transaction exceeds client-query-buffer-limit"
    assert driver.error("EXEC") == EXECABORT
    assert driver.client.queued_bytes == 0


def test_a_queued_command_on_a_key_of_another_type_fails_alone(driver: Driver) -> None:
    driver.script("SET str x\n MULTI\n XLEN str\n XPOLL str g a\n STRLEN str")

    wrong, polled, length = driver.show("EXEC")

    assert wrong.startswith("!WRONGTYPE")
    assert polled.startswith("!WRONGTYPE")
    assert length == 1


WATCHED_EXPIRIES = {
    "it expires": (["SET a 1 PX 5", "WATCH a"], [], False),
    "it had expired": (["SET a 1 PX 5", "-", "WATCH a"], [], True),
    "it had expired, and is read": (["SET a 1 PX 5", "-", "WATCH a"], ["GET a"], True),
    "it had expired, and is set": (
        ["SET a 1 PX 5", "-", "WATCH a"],
        ["SET a 2"],
        False,
    ),
    "it had expired, and is flushed": (
        ["SET a 1 PX 5", "-", "WATCH a"],
        ["FLUSHALL"],
        True,
    ),
    "it had expired, and nothing comes in its place": (
        ["SET a 1 PX 5", "-", "WATCH a"],
        ["SWAPDB 0 1"],
        True,
    ),
    "it had expired, and another comes in its place": (
        ["SELECT 1", "SET a 2", "SELECT 0", "SET a 1 PX 5", "-", "WATCH a"],
        ["SWAPDB 0 1"],
        False,
    ),
}


@pytest.mark.parametrize("deleted", [True, False], ids=["deleted", "still there"])
@pytest.mark.parametrize("case", WATCHED_EXPIRIES)
def test_exec_sees_whether_a_watched_key_expired(
    driver: Driver, case: str, deleted: bool
) -> None:
    """As a real Redis answers, whether expired keys are deleted at once or not."""
    before, after, runs = WATCHED_EXPIRIES[case]
    driver.run(f"DEBUG SET-ACTIVE-EXPIRE {deleted:d}")
    for line in before:
        if line == "-":
            driver.wall_ms += 10
        else:
            driver.run(line)
    driver.wall_ms += 10
    for line in after:
        driver.run(line)

    run(driver, "MULTI", "PING")

    assert driver.run("EXEC") == ([PONG] if runs else NIL_ARRAY)

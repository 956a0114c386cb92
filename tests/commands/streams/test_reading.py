"""XREAD and XREADGROUP."""

from __future__ import annotations

from typing import Any

import pytest

from felixresp.commands.context import Block
from felixresp.engine.changes import ConsumerCreated, Delivered, GroupCreated, Passed
from tests.commands.decode import NIL
from tests.commands.driver import NOW_MS, Driver

BAD_ID = "!ERR Invalid stream ID specified as stream command argument"
NOT_INTEGER = "!ERR value is not an integer or out of range"
SYNTAX = "!ERR syntax error"
WRONG_TYPE = "!WRONGTYPE Operation against a key holding the wrong kind of value"
HUGE = 2**63 - 1
MAX_ID = f"{2**64 - 1}-{2**64 - 1}"


def entry(number: int) -> list[Any]:
    return [f"{number}-1", ["f", str(number)]]


def add(driver: Driver, *numbers: int, key: str = "s") -> None:
    for number in numbers:
        driver.script(f"XADD {key} {number}-1 f {number}")


def found(*numbers: int, key: str = "s") -> list[Any]:
    return [[key, [entry(number) for number in numbers]]]


@pytest.fixture
def grouped(driver: Driver) -> Driver:
    """Entries 1 to 3 in s, and a group that has seen none of them."""
    add(driver, 1, 2, 3)
    driver.script("XGROUP CREATE s g 0\n SET str x")
    return driver


# --- XREAD


@pytest.mark.parametrize(
    ("line", "answer"),
    [
        ("XREAD STREAMS s 0", found(1, 2, 3)),
        ("XREAD streams s 1-1", found(2, 3)),
        ("XREAD COUNT 2 STREAMS s 0", found(1, 2)),
        ("XREAD COUNT 0 STREAMS s 0", found(1, 2, 3)),
        ("XREAD COUNT -1 COUNT 1 STREAMS s 0", found(1)),
        ("XREAD STREAMS s s nokey 1 + 0", found(1, 2, 3) + found(3)),
        ("XREAD STREAMS s +", found(3)),
        ("XREAD STREAMS nokey +", NIL),
        ("XREAD STREAMS empty +", NIL),
        ("XREAD STREAMS s $", NIL),
        ("XREAD STREAMS s 3-1", NIL),
        (f"XREAD STREAMS s {MAX_ID}", NIL),
        ("XREAD BLOCK 0 STREAMS s 0", found(1, 2, 3)),
    ],
)
def test_xread_answers_what_lies_beyond_each_id(
    driver: Driver, line: str, answer: Any
) -> None:
    add(driver, 1, 2, 3)
    add(driver, 1, key="empty")
    driver.script("XDEL empty 1-1")

    assert driver.show(line) == answer


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("XREAD COUNT 1 s 0", SYNTAX),
        ("XREAD COUNT 1 BLOCK 1 STREAMS", SYNTAX),
        ("XREAD COUNT 1 BLOCK", SYNTAX),
        ("XREAD FOO STREAMS s 0", SYNTAX),
        ("XREAD COUNT 1 MAXCOUNT", SYNTAX),
        ("XREAD COUNT x STREAMS s 0", NOT_INTEGER),
        ("XREAD BLOCK x STREAMS s 0", "!ERR timeout is not an integer or out of range"),
        ("XREAD BLOCK -1 FOO STREAMS s 0", "!ERR timeout is negative"),
        (f"XREAD BLOCK {HUGE} STREAMS s 0", "!ERR timeout is out of range"),
        ("XREAD STREAMS s t 0", "!ERR Unbalanced 'xread' list of streams: for each"),
        ("XREAD STREAMS s >", "!ERR The > ID can be specified only when calling XREA"),
        ("XREAD GROUP g c STREAMS s 0", "!ERR The GROUP option is only supported by"),
        ("XREAD NOACK COUNT x STREAMS s", "!ERR The NOACK option is only supported"),
        ("XREAD CLAIM 5 STREAMS s 0", "!ERR The CLAIM option is only supported by"),
        ("XREAD STREAMS s bad", BAD_ID),
        ("XREAD STREAMS s -", BAD_ID),
        ("XREAD STREAMS s str 0 0", WRONG_TYPE),
        ("XREAD STREAMS str bad", WRONG_TYPE),
    ],
)
def test_xread_says_what_it_does_not_take(
    grouped: Driver, line: str, text: str
) -> None:
    assert grouped.show(line).startswith(text)


def test_xread_waits_where_only_deleted_entries_lie_beyond(driver: Driver) -> None:
    add(driver, 1, 2, 3)
    driver.script("XDEL s 2-1 3-1")

    assert driver.show("XREAD STREAMS s 1-1") == NIL
    assert isinstance(driver.run("XREAD BLOCK 0 STREAMS s 1-1"), Block)


def test_xread_waits_until_its_deadline(driver: Driver) -> None:
    block = driver.run("XREAD BLOCK 50 STREAMS s t $ 7")

    assert block == Block([b"s", b"t"], NOW_MS + 50, [0, 7 << 64])
    driver.now_ms += 20
    line = "XREAD BLOCK 50 STREAMS s t $ 7"
    assert driver.again(line, block) == block


def test_xread_without_a_timeout_waits_for_ever(driver: Driver) -> None:
    block = driver.run("XREAD BLOCK 0 STREAMS s 0")

    assert isinstance(block, Block)
    assert block.deadline_ms is None
    assert block.group is None


def test_the_dollar_means_the_last_id_at_the_time_of_blocking(driver: Driver) -> None:
    add(driver, 5)
    line = "XREAD BLOCK 0 STREAMS s $"
    block = driver.run(line)
    driver.script("DEL s\n XADD s 3-1 f 3")

    assert driver.again(line, block) == block
    add(driver, 6)
    assert driver.again(line, block) == found(6)


def test_the_plus_means_the_last_entry_when_there_is_one(driver: Driver) -> None:
    line = "XREAD BLOCK 0 STREAMS s +"
    block = driver.run(line)
    add(driver, 1, 2)

    assert driver.again(line, block) == found(2)


def test_a_woken_xread_is_refused_when_another_key_became_a_string(
    driver: Driver,
) -> None:
    line = "XREAD BLOCK 0 STREAMS s t $ $"
    block = driver.run(line)
    driver.script("SET t x\n XADD s 1-1 f 1")

    assert driver.again(line, block) == WRONG_TYPE


def test_nothing_waits_inside_a_transaction(grouped: Driver) -> None:
    grouped.script("MULTI\n XREAD BLOCK 0 STREAMS s $\n XREAD BLOCK 0 STREAMS no 0")
    grouped.script("XREADGROUP GROUP g c BLOCK 0 STREAMS s >")
    grouped.script("XREADGROUP GROUP g c BLOCK 0 STREAMS s >")

    assert grouped.show("EXEC") == [NIL, NIL, found(1, 2, 3), NIL]


def test_xread_reads_cold_nodes(driver: Driver) -> None:
    driver.script("CONFIG SET stream-node-max-entries 3")
    add(driver, 1, 2, 3, 4)
    add(driver, 1, 2, 3, 4, key="t")
    driver.chill(b"s")
    driver.chill(b"t")

    assert driver.show("XREAD COUNT 1 STREAMS s t 1-1 1-1") == (
        found(2) + found(2, key="t")
    )


# --- XREADGROUP


def test_a_group_hands_out_each_entry_once(grouped: Driver) -> None:
    assert grouped.show("XREADGROUP GROUP g a COUNT 2 STREAMS s >") == found(1, 2)
    assert [type(change) for change in grouped.changes] == [ConsumerCreated, Delivered]
    assert grouped.show("XREADGROUP GROUP g b STREAMS s >") == found(3)
    assert grouped.show("XREADGROUP GROUP g b STREAMS s >") == NIL


def test_the_common_shape_reads_like_any_other(grouped: Driver) -> None:
    line = "XREADGROUP GROUP g a COUNT {} BLOCK {} STREAMS s >"

    assert grouped.show(line.format(1, 5)) == found(1)
    assert grouped.show(line.format("0", "0")) == found(2, 3)
    assert grouped.show(line.format("01", "0")) == NOT_INTEGER
    assert grouped.show(line.format("1", "-1")) == "!ERR timeout is negative"
    assert grouped.show(line.format("1" * 16, "x")).startswith("!ERR timeout is not")
    assert grouped.show(line.format("x", "0")) == NOT_INTEGER


def test_the_common_shape_with_an_id_shows_the_consumers_own_claims(
    grouped: Driver,
) -> None:
    grouped.run("XREADGROUP GROUP g a COUNT 1 BLOCK 0 STREAMS s >")

    shown = grouped.show("XREADGROUP GROUP g a COUNT 9 BLOCK 0 STREAMS s 0")

    assert shown == found(1)


def test_the_highest_id_means_new_entries_too(grouped: Driver) -> None:
    assert grouped.show(f"XREADGROUP GROUP g a STREAMS s {MAX_ID}") == found(1, 2, 3)
    assert grouped.show(f"XREADGROUP GROUP g a STREAMS s {MAX_ID}") == NIL


def test_an_id_shows_the_consumers_own_claims(grouped: Driver) -> None:
    grouped.script("XREADGROUP GROUP g a COUNT 2 STREAMS s >")

    assert grouped.show("XREADGROUP GROUP g a STREAMS s 0") == found(1, 2)
    assert grouped.show("XREADGROUP GROUP g a COUNT 1 STREAMS s 1-1") == found(2)
    assert grouped.show("XREADGROUP GROUP g b BLOCK 5 STREAMS s 0") == [["s", []]]


@pytest.mark.parametrize(("resp", "nil"), [(2, b"*-1\r\n"), (3, b"_\r\n")])
def test_history_shows_a_deleted_entry_as_nil(
    grouped: Driver, resp: int, nil: bytes
) -> None:
    grouped.client.resp = resp
    grouped.script("XREADGROUP GROUP g a COUNT 2 STREAMS s >\n XDEL s 1-1")

    answer = grouped.run("XREADGROUP GROUP g a STREAMS s 0")

    parts = answer.pairs[0][1].parts  # type: ignore[union-attr]
    assert parts[0] == b"*2\r\n$3\r\n1-1\r\n" + nil
    assert len(parts) == 2


def test_noack_finishes_what_it_hands_out(grouped: Driver) -> None:
    assert grouped.show("XREADGROUP GROUP g a NOACK COUNT 2 STREAMS s >") == found(1, 2)
    assert [type(change) for change in grouped.changes] == [ConsumerCreated, Passed]
    assert grouped.show("XPENDING s g")[0] == 0


def test_several_streams_are_read_in_their_order(grouped: Driver) -> None:
    add(grouped, 1, 2, key="t")
    grouped.script("XGROUP CREATE t g 0\n XREADGROUP GROUP g a COUNT 1 STREAMS t >")

    line = "XREADGROUP GROUP g a COUNT 1 STREAMS s t t > 0 >"
    assert grouped.show(line) == found(1) + found(1, key="t") + found(2, key="t")
    line = "XREADGROUP GROUP g a STREAMS t s > >"
    assert grouped.show(line) == found(2, 3)


def test_the_byte_cap_covers_the_whole_reply(grouped: Driver) -> None:
    add(grouped, 1, 2, key="t")
    grouped.script("XGROUP CREATE t g 0\n CONFIG SET group-max-poll-bytes 50")

    first = grouped.show("XREADGROUP GROUP g a STREAMS s t t > > 0")
    second = grouped.show("XREADGROUP GROUP g a STREAMS t >")

    assert first == [*found(1, 2), ["t", []]]
    assert second == found(1, 2, key="t")


def test_history_says_nothing_only_where_there_is_nothing(grouped: Driver) -> None:
    """To workers that means that all they had is done."""
    add(grouped, 1, 2, key="t")
    grouped.script("XGROUP CREATE t g 0\n XREADGROUP GROUP g a STREAMS s t > >")
    grouped.script("CONFIG SET group-max-poll-bytes 50")

    answer = grouped.show("XREADGROUP GROUP g a STREAMS s t 0 0")

    assert answer == found(1, 2) + found(1, key="t")


def test_an_empty_poll_makes_the_consumer_all_the_same(grouped: Driver) -> None:
    grouped.script("XGROUP SETID s g $")

    assert grouped.show("XREADGROUP GROUP g new STREAMS s >") == NIL
    assert grouped.show("XGROUP CREATECONSUMER s g new") == 0


def test_a_group_reader_waits_in_the_line_of_its_group(grouped: Driver) -> None:
    grouped.script("XGROUP SETID s g $")
    line = "XREADGROUP GROUP g a COUNT 9 BLOCK 50 STREAMS s >"
    block = grouped.run(line)

    assert block == Block([b"s"], NOW_MS + 50, None, b"g")
    grouped.now_ms += 20
    assert grouped.again(line, block) == block
    add(grouped, 4)
    assert grouped.again(line, block) == found(4)


def test_a_woken_reader_takes_its_share(grouped: Driver) -> None:
    line = "XREADGROUP GROUP g a BLOCK 0 STREAMS s >"
    block = Block([b"s"], None)

    assert grouped.again(line, block, waiters=2) == found(1, 2)
    assert grouped.again(line, block, waiters=1) == found(3)


@pytest.mark.parametrize(
    ("gone", "text"),
    [
        ("DEL s", "!NOGROUP No such key 's' or consumer group 'g' in XREADGROUP"),
        ("XGROUP DESTROY s g", "!NOGROUP No such key 's' or consumer group 'g' in"),
        ("SET s x", WRONG_TYPE),
    ],
)
def test_a_waiting_group_reader_learns_that_its_group_is_gone(
    grouped: Driver, gone: str, text: str
) -> None:
    grouped.script("XGROUP SETID s g $")
    line = "XREADGROUP GROUP g a BLOCK 0 STREAMS s >"
    block = grouped.run(line)
    grouped.script(gone)

    assert grouped.again(line, block).startswith(text)


@pytest.fixture
def open_harness(driver: Driver) -> Driver:
    """A server that makes groups on their first read, and a stream with 1 to 3."""
    add(driver, 1, 2, 3)
    driver.script("CONFIG SET group-auto-create yes")
    return driver


def test_a_missing_group_is_made_where_the_server_is_set_to(
    open_harness: Driver,
) -> None:
    assert open_harness.show("XREADGROUP GROUP g a STREAMS s >") == found(1, 2, 3)
    assert isinstance(open_harness.changes[0], GroupCreated)


@pytest.mark.parametrize(
    ("line", "text"),
    [
        (
            "STREAMS s nokey > >",
            "!NOGROUP No such key 'nokey' or consumer group 'g' in",
        ),
        ("STREAMS nokey >", "!NOGROUP No such key 'nokey' or consumer group 'g' in"),
        ("STREAMS s s > bad", BAD_ID),
        ("STREAMS s $", "!ERR The $ ID is meaningless"),
    ],
)
def test_a_refused_read_makes_neither_group_nor_stream(
    open_harness: Driver, line: str, text: str
) -> None:
    assert open_harness.show(f"XREADGROUP GROUP g a {line}").startswith(text)
    assert not open_harness.changes


def test_a_group_that_is_named_twice_is_made_once(open_harness: Driver) -> None:
    answer = open_harness.show("XREADGROUP GROUP g a COUNT 1 STREAMS s s > >")

    assert answer == found(1) + found(2)


def test_a_destroyed_group_is_not_brought_back_by_who_waits_for_it(
    open_harness: Driver,
) -> None:
    line = "XREADGROUP GROUP g a COUNT 9 BLOCK 0 STREAMS s >"
    open_harness.script("XGROUP CREATE s g $")
    block = open_harness.run(line)
    open_harness.script("XGROUP DESTROY s g")

    assert open_harness.again(line, block).startswith("!NOGROUP No such key 's' or")
    assert not open_harness.changes


def test_a_cold_second_stream_is_read_at_once(grouped: Driver) -> None:
    grouped.script("CONFIG SET stream-node-max-entries 2")
    add(grouped, 1, 2, 3, key="t")
    grouped.script("XGROUP CREATE t g 0")
    grouped.chill(b"t")

    answer = grouped.show("XREADGROUP GROUP g a COUNT 1 STREAMS s t > >")

    assert answer == found(1) + found(1, key="t")
    assert grouped.show("XPENDING s g")[0] == 1


@pytest.mark.parametrize(
    ("line", "text"),
    [
        (
            "XREADGROUP STREAMS s > x y z",
            "!ERR Unbalanced 'xreadgroup' list of streams",
        ),
        ("XREADGROUP GROUP g c STREAMS s t >", "!ERR Unbalanced 'xreadgroup' list of"),
        ("XREADGROUP GROUP g c COUNT 1 BLOCK 1", SYNTAX),
        ("XREADGROUP COUNT 1 BLOCK 1 NOACK GROUP g", SYNTAX),
        (
            "XREADGROUP COUNT 1 NOACK STREAMS s $",
            "!ERR Missing GROUP option for XREADG",
        ),
        ("XREADGROUP GROUP nog c STREAMS s >", "!NOGROUP No such key 's' or consumer"),
        (
            "XREADGROUP GROUP g c STREAMS s no > >",
            "!NOGROUP No such key 'no' or consum",
        ),
        ("XREADGROUP GROUP g c STREAMS s str > >", WRONG_TYPE),
        ("XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS str >", WRONG_TYPE),
        ("XREADGROUP GROUP g c STREAMS s $", "!ERR The $ ID is meaningless in the con"),
        ("XREADGROUP GROUP g c STREAMS s +", "!ERR The + ID is meaningless in the con"),
        ("XREADGROUP GROUP g c STREAMS s s > bad", BAD_ID),
    ],
)
def test_a_refused_xreadgroup_changes_nothing(
    grouped: Driver, line: str, text: str
) -> None:
    assert grouped.show(line).startswith(text)
    assert not grouped.changes


# --- a worker of several streams


class CountedConsumers(dict[bytes, Any]):
    lookups = 0

    def get(self, *args: Any) -> Any:
        self.lookups += 1
        return super().get(*args)


def test_a_repeated_poll_of_several_streams_looks_up_no_consumer(
    driver: Driver,
) -> None:
    poll = "XREADGROUP GROUP g ann STREAMS a b c > > >"
    for key in "abc":
        driver.script(f"XGROUP CREATE {key} g 0 MKSTREAM")
    driver.script(f"{poll}\n{poll}")
    group = driver.keyspace.stream(0, b"b").groups[b"g"]
    group.consumers = counted = CountedConsumers(group.consumers)

    driver.now_ms += 100
    driver.script(poll)

    assert counted.lookups == 0
    assert counted[b"ann"].seen_ms == driver.now_ms


@pytest.mark.parametrize(
    ("change", "consumer"),
    [
        ("XGROUP DELCONSUMER b g ann", "ann"),
        ("XGROUP DESTROY b g\n XGROUP CREATE b g 0", "ann"),
        ("DEL b\n XGROUP CREATE b g 0 MKSTREAM", "ann"),
        ("PING", "bob"),
    ],
)
def test_a_poll_of_several_streams_claims_for_the_current_consumer(
    driver: Driver, change: str, consumer: str
) -> None:
    driver.script("XGROUP CREATE a g 0 MKSTREAM\n XGROUP CREATE b g 0 MKSTREAM")
    for _ in range(2):
        driver.script("XREADGROUP GROUP g ann STREAMS a b > >")
    driver.script(change)
    add(driver, 1, key="b")

    driver.script("XREADGROUP GROUP g ann STREAMS a >")
    driver.script(f"XREADGROUP GROUP g {consumer} STREAMS b >")

    assert driver.show("XPENDING b g") == [1, "1-1", "1-1", [[consumer, "1"]]]


def test_a_connection_keeps_no_chain_of_ended_attachments(driver: Driver) -> None:
    driver.script("XGROUP CREATE s g 0 MKSTREAM\n XREADGROUP GROUP g ann STREAMS s >")
    first = driver.client.attachment
    for _ in range(3):
        driver.script("XGROUP CREATE t g 0 MKSTREAM")
        driver.script("XREADGROUP GROUP g ann STREAMS t >\n DEL t")

    assert first.following.member is None
    assert first.following.following is None


# --- large entries, which have one node each


def test_a_read_of_large_entries_decodes_no_index(driver: Driver) -> None:
    for number in range(1, 6):
        driver.script(f"XADD s {number}-1 f {'v' * 2100}")
    stream = driver.keyspace.stream(0, b"s")
    stream.seal()
    stream.drop_views()

    ids, entries = stream.read_after(1 << 64 | 1, 3, HUGE)

    assert stream._read_view is None
    assert ids == [number << 64 | 1 for number in (2, 3, 4)]
    assert entries == [stream.entry(id_) for id_ in ids]


@pytest.mark.parametrize("count", [1, 2, 3, 4, 5, 6])
def test_count_and_maxsize_end_a_read_of_large_and_small_entries(
    driver: Driver, count: int
) -> None:
    for number, size in enumerate([4100, 10, 10, 4100, 4100, 4100, 4100], 1):
        driver.script(f"XADD s {number}-1 f {'v' * size}")
    driver.script("XDEL s 5-1")
    stream = driver.keyspace.stream(0, b"s")
    stream.seal()
    ids = [number << 64 | 1 for number in (1, 2, 3, 4, 6, 7)][:count]
    entries = [stream.entry(id_) for id_ in ids]

    assert stream.read_after(0, count, HUGE) == (ids, entries)
    assert stream.read_after(0, HUGE, sum(map(len, entries))) == (ids, entries)

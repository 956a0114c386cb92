"""LMOVEM and BLMOVEM, which the Redis servers of the conformance tests lack."""

import pytest

from felixresp.config import Settings
from felixresp.protocol.reply import NIL_ARRAY
from tests.router.running import Cluster
from tests.server.running import RunningServer
from tests.shards.nodes import key_in
from tests.support.memory_store import MemoryStore
from tests.support.wire import Refused, Wire


def letters(driver, line):
    return "".join(driver.show(line))


@pytest.mark.parametrize("form", ["LMOVEM q {} {}", "BLMOVEM q {} 0 {}"])
@pytest.mark.parametrize(
    ("where", "options", "expected"),  # The reply, q and to.
    [
        ("to LEFT RIGHT", "", "a bc xa"),
        ("to LEFT LEFT", "COUNT 2 OBO", "ba c bax"),
        ("to LEFT LEFT", "COUNT 2 BULK", "ab c abx"),
        ("to LEFT RIGHT", "COUNT 2 OBO", "ab c xab"),
        ("to LEFT RIGHT", "COUNT 2 BULK", "ab c xab"),
        ("to RIGHT LEFT", "EXACTLY 2 OBO", "bc a bcx"),
        ("to RIGHT LEFT", "EXACTLY 2 BULK", "bc a bcx"),
        ("to RIGHT RIGHT", "EXACTLY 2 OBO", "cb a xcb"),
        ("to right right", "exactly 2 bulk", "bc a xbc"),
        ("to LEFT RIGHT", f"COUNT {2**63 - 1} BULK", "abc  xabc"),
        ("q LEFT LEFT", "EXACTLY 2 OBO", "ba bac x"),
        ("q LEFT LEFT", "EXACTLY 2 BULK", "ab abc x"),
        ("q RIGHT RIGHT", "COUNT 9 OBO", "cba cba x"),
        ("q LEFT RIGHT", "COUNT 2 OBO", "ab cab x"),
        ("q RIGHT LEFT", "COUNT 9 BULK", "abc abc x"),
    ],
)
def test_the_order_of_a_batch(driver, form, where, options, expected):
    driver.script("RPUSH q a b c\nRPUSH to x\nEXPIRE q 100")
    lines = form.format(where, options), "LRANGE q 0 -1", "LRANGE to 0 -1"

    assert " ".join(letters(driver, line) for line in lines) == expected
    assert driver.run("TTL q") == (100 if driver.run("LLEN q") else -2)


def test_with_too_few_elements_nothing_moves(driver):
    driver.run("RPUSH q a")

    assert driver.run("LMOVEM none to LEFT LEFT COUNT 2 OBO") is NIL_ARRAY
    assert driver.run("LMOVEM q to LEFT LEFT EXACTLY 2 OBO") is NIL_ARRAY
    driver.script("MULTI\nBLMOVEM q to LEFT LEFT 0 EXACTLY 2 OBO")
    assert driver.run("EXEC") == [NIL_ARRAY]
    assert driver.show("KEYS *") == ["q"]


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("LMOVEM q to UP LEFT", "ERR syntax error"),
        ("LMOVEM q to LEFT LEFT COUNT 2", "ERR syntax error"),
        ("LMOVEM q to LEFT LEFT SOME 2 OBO", "ERR syntax error"),
        ("LMOVEM q to LEFT LEFT COUNT 2 ANY", "ERR syntax error"),
        ("LMOVEM q to LEFT LEFT COUNT 0 OBO", "ERR count should be greater than 0"),
        ("BLMOVEM q to LEFT LEFT -1", "ERR timeout is negative"),
        ("LMOVEM q text LEFT LEFT", "WRONGTYPE"),
        ("BLMOVEM text q LEFT LEFT 0", "WRONGTYPE"),
    ],
)
def test_a_refusal_moves_nothing(driver, line, error):
    driver.script("RPUSH q a b\nSET text x")

    assert driver.error(line).startswith(error)
    assert letters(driver, "LRANGE q 0 -1") == "ab"


def test_a_user_needs_both_keys(driver):
    driver.script("RPUSH q a\nACL SETUSER u on nopass +@list ~q %W~to\nAUTH u x")

    assert driver.error("LMOVEM q other LEFT LEFT").startswith("NOPERM")
    assert driver.error("BLMOVEM to q LEFT LEFT 0").startswith("NOPERM")
    assert driver.show("LMOVEM q to LEFT LEFT") == ["a"]


@pytest.fixture
def running():
    with RunningServer(MemoryStore(Settings())) as server:
        yield server


def test_a_wait_for_a_whole_batch_keeps_its_turn_and_holds_nobody_up(running):
    batch, first, last, producer = (running.connect() for _ in range(4))
    batch.send("BLMOVEM", "q", "to", "LEFT", "RIGHT", 0, "EXACTLY", 2, "BULK")
    for blocked, single in enumerate((first, last), 1):
        running.until_blocked(blocked)
        single.send("BLPOP", "q", 0)
    running.until_blocked(3)

    producer.call("RPUSH", "q", "a")
    assert first.read() == [b"q", b"a"]
    producer.call("RPUSH", "q", "b", "c", "d")

    assert batch.read() == [b"b", b"c"]
    assert last.read() == [b"q", b"d"]


def test_a_batch_has_the_events_of_one_move(running):
    client, subscriber = running.connect(), running.connect()
    client.call("RPUSH", "q", "a", "b")
    client.call("CONFIG", "SET", "notify-keyspace-events", "Klg")
    subscriber.call("PSUBSCRIBE", "*")

    client.call("LMOVEM", "q", "to", "LEFT", "RIGHT", "COUNT", 2, "OBO")

    assert [subscriber.read()[3] for _ in range(3)] == [b"rpush", b"lpop", b"del"]


def test_through_a_router_it_waits_while_the_list_grows():
    source, elsewhere = key_in(1, 2), key_in(0, 2)
    with (
        Cluster() as cluster,
        Wire(cluster.router.port) as worker,
        Wire(cluster.router.port) as producer,
    ):
        worker.send("BLMOVEM", source, source, "LEFT", "LEFT", 0, "EXACTLY", 2, "OBO")
        cluster.shards[1].until_blocked(1)
        for element in "ab":
            producer.call("RPUSH", source, element)

        assert worker.read() == [b"b", b"a"]
        with pytest.raises(Refused, match="same slot"):
            worker.call("LMOVEM", source, elsewhere, "LEFT", "LEFT")

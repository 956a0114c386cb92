"""A payload is whole, or refused; whoever wrote it."""

from __future__ import annotations

from zlib import crc32

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from felixresp.commands.context import Block
from felixresp.protocol.reply import Error
from tests.commands.driver import Driver
from tests.support.seeds import rounds

BAD_PAYLOAD = "ERR DUMP payload version or checksum are wrong"
BAD_FORMAT = "ERR Bad data format"

# Every kind of record: nodes that are full and open, tombstones, both modes, claims,
# delays, dead letters, redriven ones, settings, ids finished above the head, producers
SCRIPT = """
    CONFIG SET stream-node-max-entries 3
    XADD s 1-1 f v
    XADD s 2-1 f v g w
    XADD s 3-1 field value
    XADD s 4-1 f v
    XADD s 5-1 f v
    XADD s 6-1 f 123
    XADD s IDMP shop order-1 * f v
    XGROUP CREATE s lease 0
    XGROUP CONFIG SET s lease max-attempts 3 backoff "fixed 100"
    XPOLL s lease alice COUNT 4
    XACK s lease 2-1
    XNACK s lease FAIL IDS 1 3-1 DELAY 5000 REASON slow
    XNACK s lease FATAL IDS 1 4-1 REASON broken
    XCLAIM s lease bob 0 6-1 FORCE
    XACK s lease 6-1
    XPOLL s lease bob COUNT 1
    XNACK s lease FATAL IDS 1 5-1
    XDLQ REDRIVE s lease 5-1
    XGROUP CREATE s redis 0
    XGROUP CONFIG SET s redis mode redis
    XREADGROUP GROUP redis carol COUNT 3 STREAMS s >
    XDEL s 6-1 1-1
    SET t text
"""

# What a client may do with the key then; none of it may fail inside.
USES = """
    XLEN s
    XRANGE s - +
    XINFO STREAM s FULL COUNT 0
    XINFO GROUPS s
    XPENDING s lease - + 100
    XPENDING s redis
    XGROUP DESCRIBE s lease
    XEXPLAIN s lease
    XEXPLAIN s lease 3-1
    XDLQ LIST s lease
    XPOLL s lease alice COUNT 2 RECLAIM
    XREADGROUP GROUP redis carol COUNT 2 STREAMS s >
    XREADGROUP GROUP redis carol STREAMS s 0
    XAUTOCLAIM s lease dave 0 0
    XAUTOCLAIM s redis dave 0 0
    XACK s lease 1-1 3-1 5-1
    XACK s redis 1-1 2-1
    XDLQ REDRIVE s lease ALL
    XDEL s 2-1 4-1
    XADD s IDMP shop order-1 * f v
    XADD s IDMP shop order-2 * f v
    XTRIM s MAXLEN 2
    XGROUP SEEK s lease EARLIEST
    XGROUP CONFIG SET s redis mode lease
    XPOLL s redis dave COUNT 9
    XGROUP DELCONSUMER s redis carol
    COPY s u REPLACE
    DEL s
""".strip().splitlines()


def payload_of(key: str) -> bytes:
    driver = Driver()
    driver.script(SCRIPT)
    payload = driver.run(f"DUMP {key}")
    assert isinstance(payload, bytes)
    return payload


STREAM, STRING = payload_of("s"), payload_of("t")


def signed(body: bytes) -> bytes:
    """With the right checksum."""
    return body + crc32(body).to_bytes(4, "little")


def restore(payload: bytes) -> tuple[Driver, str]:
    """The error, or empty."""
    driver = Driver()
    answer = driver.run([b"RESTORE", b"s", b"0", payload])
    if isinstance(answer, Error):
        assert driver.changes == []
        assert driver.keyspace.size(0) == 0
        return driver, answer.text.decode()
    return driver, ""


@pytest.mark.slow
@given(st.data())
def test_a_payload_that_was_cut_or_changed_is_refused(data: st.DataObject) -> None:
    payload = data.draw(st.sampled_from([STREAM, STRING]))
    at = data.draw(st.integers(0, len(payload) - 1))
    other = data.draw(st.integers(1, 255))

    changed = payload[:at] + bytes((payload[at] ^ other,)) + payload[at + 1 :]

    assert restore(payload[:at])[1] == BAD_PAYLOAD
    assert restore(changed)[1] == BAD_PAYLOAD
    assert restore(payload + bytes((other,)))[1] == BAD_PAYLOAD


@given(st.binary(max_size=100))
def test_what_is_no_payload_is_refused(data: bytes) -> None:
    assert restore(data)[1] == BAD_PAYLOAD
    assert restore(signed(data))[1] == BAD_PAYLOAD


@pytest.mark.slow
@settings(max_examples=rounds(100))
@given(
    st.lists(
        st.tuples(
            st.integers(11, len(STREAM) - 5),
            st.sampled_from([1, 2, 4, 8]),
            st.sampled_from([b"\0", b"\xff", b"\x7f", b"\x01"]) | st.binary(min_size=1),
        ),
        min_size=1,
        max_size=3,
    ),
    st.none() | st.integers(11, len(STREAM) - 5),
)
def test_a_forged_payload_is_refused_or_harmless(
    changes: list[tuple[int, int, bytes]], end: int | None
) -> None:
    body = bytearray(STREAM[:-4][:end])
    for at, size, pattern in changes:
        body[at : at + size] = (pattern * size)[: len(body[at : at + size])]

    driver, error = restore(signed(bytes(body)))

    if error:
        assert error == BAD_FORMAT
        return
    for line in USES:
        driver.now_ms += 60_000
        driver.keyspace.run_due_timers(driver.now_ms)
        assert not isinstance(driver.run(line.strip()), Block)

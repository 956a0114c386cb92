"""A long stream drops its first nodes without moving the others."""

from __future__ import annotations

import pytest

from felixresp.engine.streams import stream as streams
from felixresp.protocol.encoder import encode
from tests.commands.driver import Driver

JOB = """XADD q MAXLEN 100 {new} f v
XADD q MAXLEN ~ 100 {new}-1 f v
XREADGROUP GROUP g c COUNT 1 STREAMS q >
XACKDEL q g ACKED IDS 1 {old}
XDEL q 1 {later}
XREAD COUNT 2 STREAMS q 0
XRANGE q - 1
XREVRANGE q {later} -
XTRIM q MINID {old}"""


def run(monkeypatch: pytest.MonkeyPatch, moves_max: int) -> tuple[list[bytes], int]:
    """The replies, and the most padding that built up."""
    monkeypatch.setattr(streams, "_MOVES_MAX", moves_max)
    driver, replies, padding = Driver(), [], 0
    driver.keyspace.ledger.settings.set("stream-node-max-entries", "1")
    lines = ["XGROUP CREATE q g 0 MKSTREAM"]
    lines += [f"XADD q {number} f v" for number in range(1, 101)]
    for n in range(1, 25):
        lines += JOB.format(new=100 + n, old=2 * n + 1, later=2 * n + 4).splitlines()
    for line in [*lines, "XINFO STREAM q", "XTRIM q MAXLEN 0", "XRANGE q - +"]:
        replies.append(encode(driver.run(line.encode().split()), 2))
        padding = max(padding, driver.keyspace.stream(0, b"q").padding)
    return replies, padding


def test_padding_outlasts_the_commands_of_a_job_and_changes_no_reply(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    expected, none = run(monkeypatch, 1000)
    replies, padding = run(monkeypatch, 5)

    assert replies == expected
    assert not any(reply.startswith(b"-") for reply in replies)
    assert none == 0
    assert 15 < padding <= 25

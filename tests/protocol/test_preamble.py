"""The preamble's bytes, which servers of the last release send and expect."""

from __future__ import annotations

from felixresp.protocol.preamble import BUS, has_preamble, make_preamble


def test_a_preamble_has_the_released_form() -> None:
    line = make_preamble("secret", b"client:1", BUS, b"here:2", b"last")

    assert line == b"\0felixresp secret client:1 bus here:2 last\r\n"
    assert has_preamble(line)
    assert not has_preamble(b"PING\r\n")

"""What INFO tells of busy time, and how fast its totals grow."""

from __future__ import annotations

import time

from felixresp.server.info.usage import Usage
from tests.server.running import RunningServer
from tests.support.wire import Wire


def test_a_rate_is_that_since_somebody_asked() -> None:
    usage = Usage(10_000)

    assert usage.rate(10_999, "commands", 50) == 0
    assert usage.rate(12_000, "commands", 50) == 25
    assert usage.rate(12_500, "commands", 90) == 25
    assert usage.rate(14_000, "commands", 70) == 10
    assert usage.rate(14_000, "bytes", 400) == 100
    assert usage.rate(15_000, "commands", 0) == 0  # It was cleared.


def test_who_is_not_idle_is_busy() -> None:
    usage = Usage(1000)
    assert usage.busy_ms(1500, 100) == 400

    usage.clear(1500, 100)
    assert usage.busy_ms(1500, 100) == 0
    assert usage.busy_ms(2000, 300) == 300
    assert usage.busy_ms(2000, 601) == 0  # Idle times are told to a millisecond.


def stats(client: Wire) -> dict[str, int]:
    lines = client.call("INFO", "stats").decode().splitlines()
    fields = dict(line.split(":", 1) for line in lines if ":" in line)
    return {name: int(text) for name, text in fields.items() if "eventloop" in name}


def test_the_loop_is_idle_while_it_waits(running: RunningServer) -> None:
    client = running.connect()

    def idle_us() -> int:
        """Of the time in which the client waits for entries that do not come."""
        began_ns = time.monotonic_ns()
        client.call("CONFIG", "RESETSTAT")
        client.call("XREAD", "BLOCK", 100, "STREAMS", "s", "$")
        busy_us = stats(client)["eventloop_duration_sum"]
        return (time.monotonic_ns() - began_ns) // 1000 - busy_us

    # Where the machine has much to do, it may be held up in between.
    assert any(idle_us() > 50_000 for _ in range(20))


def test_the_loop_is_busy_while_it_works(running: RunningServer) -> None:
    client, clock = running.connect(), running.server.clock
    ns = clock.ns

    def work(_: object) -> None:
        clock.ns = lambda: ns() + 60 * 10**9

    clock.sleep = work  # type: ignore[assignment]
    client.call("DEBUG", "SLEEP", "60")

    fields = stats(client)
    assert fields["eventloop_duration_sum"] >= fields["eventloop_duration_cmd_sum"]
    assert fields["eventloop_duration_cmd_sum"] >= 60_000_000
    assert fields["instantaneous_eventloop_duration_usec"] > 100_000

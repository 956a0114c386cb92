"""What lanes cost, how late due entries come, and how a million delay others."""

from __future__ import annotations

import random
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from felixresp.config import MiB
from tests.bench.harness.load import VALUE_BYTES, Shape, build, repeated, run
from tests.bench.harness.process import memory_mb, wait_until_quiet
from tests.bench.harness.requests import call_all
from tests.bench.harness.rounds import FELIXRESP, Side, in_turns, rates, ratio, running
from tests.bench.harness.waits import BETWEEN_PINGS_S
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire, entry_ids, named

KEYS = 1000
PRIORITIES = 3
LEAD_MS = 1000  # from the last XADD to the first due time
_APART_MS = 10  # on average, between two due times
_YEAR_MS = 365 * 86_400_000
_GIVE_UP_S = 600
_DUE = "--stream-due-field=due"
_POLL = b"XREADGROUP GROUP g worker COUNT 10 BLOCK 0 STREAMS jobs >".split()


def loop_rates(rounds: int, messages: int) -> Iterator[str]:
    yield "| loop 40/10 | of its plain rate | msgs/s | plain |"
    yield "|---|---|---|---|"
    for name, tags, flag in (
        (f"{KEYS:,} keys", KEYS, "--group-key-field=tag"),
        (f"{PRIORITIES} priorities", PRIORITIES, "--group-priority-field=tag"),
    ):
        sides = Side(FELIXRESP.durable, (flag,)), FELIXRESP
        shape = Shape(messages=messages, tags=tags)
        lanes, plain = map(rates, in_turns(sides, shape, rounds))
        both = " | ".join(f"{statistics.median(each):.0f}" for each in (lanes, plain))
        yield f"| {name} | {ratio(lanes, plain)} | {both} |"


def lateness(entries: int) -> Iterator[str]:
    """From an entry's due time until a blocked worker has read it."""
    side, dice = Side("all", (_DUE,)), random.Random(0)
    late_ms: list[float] = []
    with running([side]) as (server,), Wire(server.port) as wire:
        wire.call("XGROUP", "CREATE", "jobs", "g", "$", "MKSTREAM")
        wait_until_quiet(server)  # a new one prepares files that it will need
        first_ms = _now_ms() + LEAD_MS
        times = (first_ms + dice.randrange(entries * _APART_MS) for _ in range(entries))
        call_all(wire, (("XADD", "jobs", "*", "due", due_ms) for due_ms in times))
        while len(late_ms) < entries:
            reply = wire.call(*_POLL)
            now_ms = time.time() * 1000
            late_ms += [now_ms - int(fields[1]) for _, fields in reply[0][1]]
            wire.call("XACK", "jobs", "g", *entry_ids(reply))
    percentiles = statistics.quantiles(late_ms, n=100, method="inclusive")
    yield (
        f"{entries:,} due entries reach a waiting worker late by:"
        f" p50 {percentiles[49]:.1f}, p99 {percentiles[98]:.1f},"
        f" max {max(late_ms):.1f} ms"
    )


def sizes(counts: Sequence[int]) -> Iterator[str]:
    """A column for each number of entries, which all belong to one tenant."""
    program = build()
    columns = [dict(_with_entries(program, count)) for count in counts]
    yield f"| entries | {' | '.join(f'{count:,}' for count in counts)} |"
    yield "|---" * (1 + len(counts)) + "|"
    for name in columns[0]:
        yield f"| {name} | {' | '.join(f'{each[name]:.1f}' for each in columns)} |"


def _with_entries(program: Path, count: int) -> Iterator[tuple[str, float]]:
    with tempfile.TemporaryDirectory() as name:
        one_mb, _ = _started_mb(program, Path(name, "one"), 1)
        all_mb, fill_s = _started_mb(program, Path(name, "all"), count)
    yield "bytes for a scheduled entry, after a start", (all_mb - one_mb) * MiB / count
    with tempfile.TemporaryDirectory() as name:
        with ServerProcess.start(Path(name), _DUE) as server, Wire(server.port) as wire:
            _schedule_together(program, server, count, fill_s)
            wait_ms = _longest_ms(lambda: wire.call("XLEN", "jobs") == count)
            yield "longest wait while they come due, ms", wait_ms
            wire.call("XGROUP", "CREATE", "jobs", "g", "0")
            fair = "key-field", "tenant", "key-max-in-flight", 0
            wire.call("XGROUP", "CONFIG", "SET", "jobs", "g", *fair)
            yield "longest wait while lanes are built, ms", _lanes_ms(wire)
            yield "another tenant's entry waits, ms", _overtaking_ms(wire)
            server.terminate()
        with ServerProcess.start(Path(name)) as server, Wire(server.port) as wire:
            yield "longest wait while lanes are rebuilt, ms", _lanes_ms(wire)
            server.terminate()
        with ServerProcess.start(Path(name)) as server, Wire(server.port) as wire:
            yield "another tenant's entry waits after a start, ms", _overtaking_ms(wire)


def _schedule(program: Path, server: ServerProcess, count: int, due_ms: int) -> float:
    """Returns the seconds that it took."""
    add = "XADD", "jobs", "*", "f", "x" * VALUE_BYTES, "tenant", "large", "due", due_ms
    return run(program, server.port, "-", repeated(add, count, 4, 500)).seconds


def _started_mb(program: Path, data: Path, count: int) -> tuple[float, float]:
    """The memory after a start, which leaves the cache empty; the seconds to fill."""
    with ServerProcess.start(data, _DUE) as server:
        fill_s = _schedule(program, server, count, _now_ms() + _YEAR_MS)
        server.terminate()
    with ServerProcess.start(data) as server:
        wait_until_quiet(server, 1)
        return memory_mb(server)["RssAnon"], fill_s


def _schedule_together(
    program: Path, server: ServerProcess, count: int, fill_s: float
) -> None:
    """Tries again with a later time if the time came before all were scheduled."""
    lead_ms = int(fill_s * 1500) + LEAD_MS
    with Wire(server.port) as wire:
        while True:
            _schedule(program, server, count, _now_ms() + lead_ms)
            if wire.call("XSCHEDULE", "LEN", "jobs") == count:
                return
            wire.call("DEL", "jobs")
            lead_ms *= 2


def _lanes_ms(wire: Wire) -> float:
    describe = "XGROUP", "DESCRIBE", "jobs", "g"
    return _longest_ms(lambda: not named(wire.call(*describe))["unseen"])


def _longest_ms(is_over: Callable[[], bool]) -> float:
    """Asks until it is over, and returns the longest wait for an answer."""
    longest_s, give_up_at = 0.0, time.monotonic() + _GIVE_UP_S
    while (began := time.monotonic()) < give_up_at:
        over = is_over()
        longest_s = max(longest_s, time.monotonic() - began)
        if over:
            return longest_s * 1000
        time.sleep(BETWEEN_PINGS_S)
    raise TimeoutError


def _overtaking_ms(wire: Wire) -> float:
    """From the XADD of a second tenant until the one worker has that entry."""
    began = time.monotonic()
    added = wire.call("XADD", "jobs", "*", "tenant", "small")
    while True:
        ids = entry_ids(wire.call(*_POLL))
        took_s = time.monotonic() - began
        wire.call("XACK", "jobs", "g", *ids)
        if added in ids:
            return took_s * 1000


def _now_ms() -> int:
    return time.time_ns() // 1_000_000

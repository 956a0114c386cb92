"""The longest wait for a PING while another client asks for much, beside the peers.

One row for each thing that is large: what stands there already, then one request, or
some clients.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass

from felixresp.config import MiB
from tests.bench.harness.peers import circumstances
from tests.bench.harness.process import wait_until_quiet
from tests.bench.harness.requests import Command, call_all
from tests.bench.harness.rounds import Side, best_peer, peer_sides, running
from tests.bench.harness.waits import BETWEEN_PINGS_S, longest_wait_ms
from tests.support.server_process import HOST, ServerProcess
from tests.support.wire import Wire

_TIMEOUT_MS = 10_000  # of the claims that lapse
_LISTENED_S = 5.0  # while clients ask for what they never read
_FLAGS = (
    "--group-max-in-flight=1000000",
    "--group-max-dead-letters=1000000",
    "--group-max-poll-entries=1000000",
    "--group-max-poll-bytes=1gb",
)
# Without a limit it keeps whatever nobody reads, until the machine has no memory left.
_REDIS_FLAGS = "--client-output-buffer-limit", "normal", "64mb", "0", "0"
_NO_LAPSE = "--group-visibility-timeout-ms=3600000"


@dataclass(frozen=True, slots=True)
class Case:
    name: str
    filled: Sequence[Command]
    disturb: Callable[[int], None]  # It gets the port, and returns when all is over.
    flags: Sequence[str] = (_NO_LAPSE,)
    in_redis: bool = True


def cases(scale: float = 1.0) -> Iterator[Case]:
    """``scale`` makes them small, to try them."""

    def some(number: int) -> int:
        return max(int(number * scale), 1)

    yield from _claims(some(200_000))
    yield from _dead_letters(some(200_000))
    yield from _streams(some(1000))
    yield from _requests(some)
    yield from _greedy(some)


def _claims(count: int) -> Iterator[Case]:
    claimed = _claimed(count)
    what = f"{count:,} claims: "
    yield Case(f"{what}checkpoint", claimed, _checkpoint)
    lapsing = (f"--group-visibility-timeout-ms={_TIMEOUT_MS}",)
    yield Case(f"{what}all lapse", claimed, _all_lapse, lapsing, in_redis=False)
    yield Case(f"{what}COPY", claimed, _ask("COPY", "jobs", "other"))
    yield Case(f"{what}DUMP", claimed, _ask("DUMP", "jobs"))
    idle = _ask("XPENDING", "jobs", "g", "IDLE", 10**9, "-", "+", 10)
    yield Case(f"{what}XPENDING IDLE", claimed, idle)


def _dead_letters(count: int) -> Iterator[Case]:
    ids = [f"{number}-0" for number in range(1, count + 1)]
    dead = [*_claimed(count), ("XNACK", "jobs", "g", "FATAL", "IDS", count, *ids)]
    for request in (
        ("REDRIVE", "jobs", "g", "ALL"),
        ("DISCARD", "jobs", "g", "ALL"),
        ("LIST", "jobs", "g", "REASON", "none"),
    ):
        name = f"{count:,} dead letters: {request[0]}"
        yield Case(name, dead, _ask("XDLQ", *request), in_redis=False)


def _streams(groups: int) -> Iterator[Case]:
    entries = _entries(1000)
    many = [("XGROUP", "CREATE", "jobs", f"g{n}", "0") for n in range(groups)]
    consumers = [
        ("XGROUP", "CREATECONSUMER", "jobs", "g", f"c{n}") for n in range(10 * groups)
    ]
    full = _ask("XINFO", "STREAM", "jobs", "FULL")
    yield Case(f"{groups:,} groups: XINFO FULL", [*entries, *many], full)
    name = f"{10 * groups:,} consumers: XINFO FULL"
    yield Case(name, [*entries, *consumers], full)


def _requests(some: Callable[[int], int]) -> Iterator[Case]:
    keys = some(200_000)
    sets: Sequence[Command] = [("SET", f"k{n}", "v") for n in range(keys)]
    yield Case(f"{keys:,} keys: FLUSHALL", sets, _ask("FLUSHALL"))
    yield Case(f"{keys:,} keys: FLUSHALL ASYNC", sets, _ask("FLUSHALL", "ASYNC"))
    queued = some(100_000)
    multi = [("MULTI",), *sets[:queued], ("EXEC",)]
    yield Case(f"MULTI of {queued:,} SET", (), _ask_all(multi))
    words = some(800_000)
    yield Case(f"XADD of {words:,} words", (), _ask("XADD", "s", "*", *["w"] * words))
    size = some(64 * MiB)
    yield Case(f"SET of {size / MiB:g} MiB", (), _ask("SET", "k", b"v" * size))
    patterns = some(20_000)
    rules = [f"~p{number}*" for number in range(patterns)]
    yield Case(f"ACL SETUSER, {patterns:,} ~", (), _ask("ACL", "SETUSER", "u", *rules))


def _greedy(some: Callable[[int], int]) -> Iterator[Case]:
    size = some(MiB)
    value: Sequence[Command] = [("SET", "k", b"v" * size)]
    asked = b"GET k\r\n" * 1000
    yield Case("20 clients never read 1000 MiB", value, _flood(20, asked))
    yield Case("50 clients send empty lines", (), _flood(50, b"\r\n" * some(MiB)))


def _entries(count: int) -> Sequence[Command]:
    made: Command = ("XGROUP", "CREATE", "jobs", "g", "0", "MKSTREAM")
    return [made, *(("XADD", "jobs", f"{n}-0", "f", "v") for n in range(1, count + 1))]


def _claimed(count: int) -> Sequence[Command]:
    read = ("XREADGROUP", "GROUP", "g", "c", "COUNT", count, "STREAMS", "jobs", ">")
    return [*_entries(count), read]


def _ask(*command: str | int | bytes) -> Callable[[int], None]:
    return _ask_all([command])


def _ask_all(commands: Sequence[Command]) -> Callable[[int], None]:
    def ask(port: int) -> None:
        with Wire(port) as wire:
            wire.call_many(commands)

    return ask


def _checkpoint(port: int) -> None:
    with Wire(port) as wire:
        wire.call("BGSAVE")
        while b"rdb_bgsave_in_progress:1" in wire.call("INFO", "persistence"):
            time.sleep(BETWEEN_PINGS_S)


def _all_lapse(_: int) -> None:
    time.sleep(_TIMEOUT_MS / 1000 * 1.5)


def _flood(count: int, requests: bytes) -> Callable[[int], None]:
    """Clients that send as long as the server takes it, and read nothing."""

    def flood(port: int) -> None:
        with ExitStack() as stack:
            clients = []
            for _ in range(count):
                clients.append(
                    stack.enter_context(socket.create_connection((HOST, port)))
                )
                clients[-1].setblocking(False)
            until = time.monotonic() + _LISTENED_S
            while time.monotonic() < until:
                for client in clients:
                    _offer(client, requests)

    return flood


def _offer(client: socket.socket, requests: bytes) -> None:
    try:
        client.send(requests)
    except BlockingIOError:
        time.sleep(BETWEEN_PINGS_S)
    except OSError:
        return  # The server has closed it, as it may.


def measure(words: Sequence[str], scale: float) -> Iterator[str]:
    """Lines to print, as they become known; ``words`` choose among the names."""
    yield f"{circumstances()}, longest wait for a PING in ms:"
    yield ""
    yield "| while | felixresp | peer  | which |"
    yield "| ----- | --------- | ----- | ----- |"
    for case in cases(scale):
        if all(word in case.name for word in words):
            ours, theirs = _longest(case)
            yield f"| {case.name:<36} | {ours:>5.0f} | {theirs} |"


def _longest(case: Case) -> tuple[float, str]:
    with running([Side("all", (*_FLAGS, *case.flags))]) as (server,):
        ours = _longest_ms(server, case)
    if not case.in_redis:
        return ours, "    - |"
    others = []
    for side in peer_sides("all", *_REDIS_FLAGS):
        with running([side]) as (server,):
            others.append(_longest_ms(server, case))
    peer, theirs = best_peer(others)
    return ours, f"{theirs:>5.0f} | {peer}"


def _longest_ms(server: ServerProcess, case: Case) -> float:
    with Wire(server.port) as wire:
        call_all(wire, case.filled)
    if _NO_LAPSE in case.flags:
        wait_until_quiet(server)
    return longest_wait_ms(server.port, lambda: case.disturb(server.port))

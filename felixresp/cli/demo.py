"""``felixresp --demo``: show redelivery, retries and the dead-letter queue.

Every printed line reports a real event. The server and the workers are real processes
that behave as in production, except for a short visibility timeout. The exit status is
0 only if every step had the expected result.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import IO

from felixresp.cli.temporary_server import DidNotStart, temporary_server
from felixresp.client.errors import FatalError, ReplyError
from felixresp.clock import SystemClock
from felixresp.system.interpreter import module_command
from felixresp.tools.queries.connection import Client, checked, packed

VISIBILITY_MS = 1200
POISON_VISIBILITY_MS = 300  # That job is never acknowledged, so no ack can be late.
ATTEMPTS_MAX = 3
ORDERS = 6
STEP_MAX_S = 15.0  # Far longer than any step takes; keeps the demo from hanging.
STREAM, GROUP = "orders", "billing"
_FLAGS = (
    f"--group-visibility-timeout-ms={VISIBILITY_MS}",
    f"--group-max-attempts={ATTEMPTS_MAX}",
)

Reply = bytes | int | list["Reply"] | None
Call = Callable[..., Reply]


class StepFailed(Exception):
    """A step of the demo did not have the expected result."""


class Timeline:
    """Prints the timeline, and collects the events that the workers report."""

    def __init__(self) -> None:
        self._clock = SystemClock()
        self._start_ms = self._clock.now_ms()
        self._new_event = threading.Condition()
        self._events: list[tuple[str, str, str]] = []
        self._checked: Counter[tuple[str, str]] = Counter()

    def log(self, text: str) -> None:
        seconds = (self._clock.now_ms() - self._start_ms) / 1000
        print(f"{seconds:6.2f} s  {text}", flush=True)

    def check(self, name: str, verb: str, expected: list[str]) -> None:
        """Wait for the worker to report ``verb`` for just these entries, in order."""
        first = self._checked[name, verb]
        self._checked[name, verb] += len(expected)

        def seen() -> list[str]:
            entries = [event[2] for event in self._events if event[:2] == (name, verb)]
            return entries[first:]

        with self._new_event:
            self._new_event.wait_for(lambda: len(seen()) >= len(expected), STEP_MAX_S)
            expect(f"the entries that {name} {verb}", seen(), expected)

    @contextmanager
    def worker(self, port: int, name: str, kind: str) -> Iterator[int]:
        """Start a worker process, and yield its pid once it has sent its first poll."""
        process = subprocess.Popen(
            module_command("felixresp.cli.demo", str(port), name, kind),
            stdout=subprocess.PIPE,
            start_new_session=True,  # On Ctrl-C the demo stops the workers itself.
            text=True,
        )
        assert process.stdout is not None
        reader = threading.Thread(target=self._read_events, args=(name, process.stdout))
        reader.start()

        try:
            self.check(name, "polling", [""])
            yield process.pid
        finally:
            process.kill()
            process.wait()
            reader.join()

    def _read_events(self, name: str, output: IO[str]) -> None:
        with output:
            for line in output:
                self.log(f"    {name} {line.rstrip()}")
                verb, entry, *_ = [*line.split(), ""]
                with self._new_event:
                    self._events.append((name, verb, entry))
                    self._new_event.notify_all()


def run() -> int:
    """Run the demo and return the exit status."""
    timeline = Timeline()
    try:
        with temporary_server(*_FLAGS) as port, closing(_connect(port)) as client:
            timeline.log(f"The server is listening on 127.0.0.1:{port}")
            call = client.ask
            call("XGROUP", "CREATE", STREAM, GROUP, "$", "MKSTREAM")
            with (
                timeline.worker(port, "alice", "stuck") as alice,
                timeline.worker(port, "bob", "buggy"),
            ):
                _kill_a_worker(timeline, call, alice)
                poison = _dead_letter_a_job(timeline, call)
            with timeline.worker(port, "carol", "fixed"):
                _redrive(timeline, call, poison)
    except (DidNotStart, StepFailed, FatalError, ReplyError, OSError) as error:
        timeline.log(f"FAILED: {error}")
        return 1
    except KeyboardInterrupt:
        return 130

    timeline.log("Nothing was lost and nothing is left over")
    return 0


def _kill_a_worker(timeline: Timeline, call: Call, alice: int) -> None:
    timeline.log("Two workers, alice and bob, block in XREADGROUP ... BLOCK 0 ... >")
    timeline.log(f"Visibility timeout: {VISIBILITY_MS} ms; no XAUTOCLAIM is needed")
    timeline.log(f"The producer enqueues {ORDERS} orders in one MULTI/EXEC")
    call("MULTI")
    for number in range(ORDERS):
        call("XADD", STREAM, "*", "order", number)
    ids = [text(entry) for entry in items(call("EXEC"))]

    held, others = ids[: ORDERS // 2], ids[ORDERS // 2 :]
    timeline.check("alice", "received", held)
    timeline.check("bob", "acknowledged", others)

    timeline.log(f"SIGKILL to alice (pid {alice}) with {len(held)} orders running")
    os.kill(alice, signal.SIGKILL)
    timeline.check("bob", "acknowledged", held)
    timeline.log("Her claims expired, and the server redelivered the orders to bob")
    expect("pending entries", items(call("XPENDING", STREAM, GROUP))[0], 0)


def _dead_letter_a_job(timeline: Timeline, call: Call) -> str:
    timeline.log(f"The producer enqueues a poison job; max-attempts is {ATTEMPTS_MAX}")
    _set_visibility_timeout(call, POISON_VISIBILITY_MS)
    timeline.log(f"Visibility timeout for this job: {POISON_VISIBILITY_MS} ms")
    poison = text(call("XADD", STREAM, "*", "order", "poison"))
    timeline.check("bob", "failed", [poison] * ATTEMPTS_MAX)

    pause = threading.Event()
    tries = int(STEP_MAX_S / 0.05)
    while call("XDLQ", "LEN", STREAM, GROUP) != 1 and (tries := tries - 1):
        pause.wait(0.05)

    timeline.log(f"It is in the dead-letter queue. XDLQ LIST {STREAM} {GROUP}:")
    letters = [mapping(letter) for letter in items(call("XDLQ", "LIST", STREAM, GROUP))]
    for name, content in letters[0].items() if letters else ():
        timeline.log(f"    {name}: {content}")
    expect("dead letters", [letter.get("id") for letter in letters], [poison])
    expect("the cause", letters[0].get("cause"), "attempts")
    expect("the attempts", letters[0].get("attempts"), str(ATTEMPTS_MAX))

    _set_visibility_timeout(call, VISIBILITY_MS)
    after = text(call("XADD", STREAM, "*", "order", "the next one"))
    timeline.check("bob", "acknowledged", [after])
    return poison


def _set_visibility_timeout(call: Call, ms: int) -> None:
    call("XGROUP", "CONFIG", "SET", STREAM, GROUP, "visibility-timeout-ms", ms)


def _redrive(timeline: Timeline, call: Call, poison: str) -> None:
    timeline.log("carol, a worker with the bug fixed, has replaced bob")
    timeline.log(f"XDLQ REDRIVE {STREAM} {GROUP} {poison}")
    redriven = call("XDLQ", "REDRIVE", STREAM, GROUP, poison)
    expect("redriven entries", redriven, 1)
    timeline.check("carol", "acknowledged", [poison])
    expect("dead letters", call("XDLQ", "LEN", STREAM, GROUP), 0)
    expect("pending entries", items(call("XPENDING", STREAM, GROUP))[0], 0)
    (group,) = items(call("XINFO", "GROUPS", STREAM))
    expect("the lag", mapping(group).get("lag"), "0")


def work(port: int, name: str, kind: str) -> None:
    """Run a worker. It needs no XAUTOCLAIM, no timer and no retry queue.

    A ``stuck`` worker never acknowledges, and a ``buggy`` one fails on the poison job.
    """
    client = _connect(port)
    poll = ("XREADGROUP", "GROUP", GROUP, name, "COUNT", ORDERS // 2, "BLOCK", 0)
    request = packed((*poll, "STREAMS", STREAM, ">"))
    attempts: Counter[str] = Counter()

    client.send(request)
    print("polling", flush=True)

    while True:
        (reply,) = checked(client.receive(1))
        ((_, entries),) = reply
        for raw_id, (_, raw_order) in entries:
            entry_id, order = text(raw_id), text(raw_order)
            attempts[entry_id] += 1
            if kind == "stuck":
                print(f"received {entry_id}", flush=True)
            elif order == "poison" and kind == "buggy":
                print(f"failed {entry_id} attempt {attempts[entry_id]}", flush=True)
            else:
                expect("acked", client.ask("XACK", STREAM, GROUP, entry_id), 1)
                print(f"acknowledged {entry_id} ({order})", flush=True)
        if kind == "stuck":
            signal.pause()
        client.send(request)


def _connect(port: int) -> Client:
    return Client(f"redis://127.0.0.1:{port}")


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        msg = f"{what}: {actual!r}, should be {expected!r}"
        raise StepFailed(msg)


def items(reply: Reply) -> list[Reply]:
    return reply if isinstance(reply, list) else []


def text(reply: Reply) -> str:
    return reply.decode() if isinstance(reply, bytes) else str(reply)


def mapping(reply: Reply) -> dict[str, str]:
    flat = [text(item) for item in items(reply)]
    return dict(zip(flat[::2], flat[1::2], strict=True))


if __name__ == "__main__":
    work(int(sys.argv[1]), sys.argv[2], sys.argv[3])

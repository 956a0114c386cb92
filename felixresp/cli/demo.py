"""``felixresp --demo``: the main job, shown with real processes in a terminal.

Every line printed is something that happened: the server, the workers and the
producer do what they do in production, only the visibility timeout is short. The
exit status is 0 only when each step came out as told.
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
from felixresp.client.connection import Client, checked, packed
from felixresp.client.errors import FatalError, ReplyError
from felixresp.clock import SystemClock
from felixresp.system.interpreter import module_command

VISIBILITY_MS = 1200
ATTEMPTS_MAX = 3
ORDERS = 6
STEP_MAX_S = 15.0  # It is far more than any step takes: a demo must not hang.
STREAM, GROUP = "orders", "billing"
_FLAGS = (
    f"--group-visibility-timeout-ms={VISIBILITY_MS}",
    f"--group-max-attempts={ATTEMPTS_MAX}",
)

Reply = bytes | int | list["Reply"] | None
Call = Callable[..., Reply]


class StepFailed(Exception):
    """What should have happened and did not."""


class Stage:
    """Tells the story, and hears what the worker processes say they did."""

    def __init__(self) -> None:
        self._clock = SystemClock()
        self._start_ms = self._clock.now_ms()
        self._heard = threading.Condition()
        self._deeds: list[tuple[str, str, str]] = []
        self._checked: Counter[tuple[str, str]] = Counter()

    def tell(self, text: str) -> None:
        seconds = (self._clock.now_ms() - self._start_ms) / 1000
        print(f"{seconds:6.2f} s  {text}", flush=True)

    def check(self, name: str, verb: str, wanted: list[str]) -> None:
        """Wait until the worker did ``verb`` to just these entries, in this order."""
        first = self._checked[name, verb]
        self._checked[name, verb] += len(wanted)

        def seen() -> list[str]:
            deeds = [deed[2] for deed in self._deeds if deed[:2] == (name, verb)]
            return deeds[first:]

        with self._heard:
            self._heard.wait_for(lambda: len(seen()) >= len(wanted), STEP_MAX_S)
            expect(f"the entries that {name} {verb}", seen(), wanted)

    @contextmanager
    def worker(self, port: int, name: str, kind: str) -> Iterator[int]:
        """A worker process, by its pid; it has asked for entries on entering."""
        process = subprocess.Popen(
            module_command("felixresp.cli.demo", str(port), name, kind),
            stdout=subprocess.PIPE,
            start_new_session=True,  # Ctrl-C is for the show, which ends them.
            text=True,
        )
        assert process.stdout is not None
        reader = threading.Thread(target=self._listen, args=(name, process.stdout))
        reader.start()
        try:
            self.check(name, "waits", [""])
            yield process.pid
        finally:
            process.kill()
            process.wait()
            reader.join()

    def _listen(self, name: str, output: IO[str]) -> None:
        with output:
            for line in output:
                self.tell(f"    {name} {line.rstrip()}")
                verb, entry, *_ = [*line.split(), ""]
                with self._heard:
                    self._deeds.append((name, verb, entry))
                    self._heard.notify_all()


def run() -> int:
    """The whole show; 0 when everything happened as told, else 1."""
    stage = Stage()
    try:
        with temporary_server(*_FLAGS) as port, closing(_connect(port)) as client:
            stage.tell(f"The server listens on 127.0.0.1:{port}")
            call = client.ask
            call("XGROUP", "CREATE", STREAM, GROUP, "$", "MKSTREAM")
            with (
                stage.worker(port, "alice", "slow") as alice,
                stage.worker(port, "bob", "quick"),
            ):
                _lose_a_worker(stage, call, alice)
                poison = _give_up(stage, call)
            with stage.worker(port, "carol", "mended"):
                _redrive(stage, call, poison)
    except (DidNotStart, StepFailed, FatalError, ReplyError, OSError) as error:
        stage.tell(f"FAILED: {error}")
        return 1
    except KeyboardInterrupt:
        return 130
    stage.tell("Nothing was lost and nothing is left over")
    return 0


def _lose_a_worker(stage: Stage, call: Call, alice: int) -> None:
    stage.tell("alice and bob, two processes, wait in XREADGROUP ... BLOCK 0 ... >")
    stage.tell(f"A claim lapses after {VISIBILITY_MS} ms; nobody calls XAUTOCLAIM")
    stage.tell(f"The producer adds {ORDERS} orders in one MULTI/EXEC")
    call("MULTI")
    for number in range(ORDERS):
        call("XADD", STREAM, "*", "order", number)
    ids = [text(entry) for entry in items(call("EXEC"))]
    held, others = ids[: ORDERS // 2], ids[ORDERS // 2 :]
    stage.check("alice", "took", held)
    stage.check("bob", "finished", others)
    stage.tell(f"SIGKILL to alice, process {alice}, who holds {len(held)} orders")
    os.kill(alice, signal.SIGKILL)
    stage.check("bob", "finished", held)
    stage.tell("Her orders came to bob by themselves, in the poll he was waiting in")
    expect("pending entries", items(call("XPENDING", STREAM, GROUP))[0], 0)


def _give_up(stage: Stage, call: Call) -> str:
    stage.tell(f"The producer adds poison; an entry is tried {ATTEMPTS_MAX} times")
    poison = text(call("XADD", STREAM, "*", "order", "poison"))
    stage.check("bob", "failed", [poison] * ATTEMPTS_MAX)
    pause = threading.Event()
    tries = int(STEP_MAX_S / 0.05)
    while call("XDLQ", "LEN", STREAM, GROUP) != 1 and (tries := tries - 1):
        pause.wait(0.05)
    stage.tell(f"The group gave up on it and goes on. XDLQ LIST {STREAM} {GROUP}:")
    letters = [mapping(letter) for letter in items(call("XDLQ", "LIST", STREAM, GROUP))]
    for name, content in letters[0].items() if letters else ():
        stage.tell(f"    {name}: {content}")
    expect("dead letters", [letter.get("id") for letter in letters], [poison])
    expect("the cause", letters[0].get("cause"), "attempts")
    expect("the attempts", letters[0].get("attempts"), str(ATTEMPTS_MAX))
    after = text(call("XADD", STREAM, "*", "order", "the next one"))
    stage.check("bob", "finished", [after])
    return poison


def _redrive(stage: Stage, call: Call, poison: str) -> None:
    stage.tell("carol, a worker that can process it, has replaced bob")
    stage.tell(f"XDLQ REDRIVE {STREAM} {GROUP} {poison}")
    redriven = call("XDLQ", "REDRIVE", STREAM, GROUP, poison)
    expect("redriven entries", redriven, 1)
    stage.check("carol", "finished", [poison])
    expect("dead letters", call("XDLQ", "LEN", STREAM, GROUP), 0)
    expect("pending entries", items(call("XPENDING", STREAM, GROUP))[0], 0)
    (group,) = items(call("XINFO", "GROUPS", STREAM))
    expect("the lag", mapping(group).get("lag"), "0")


def work(port: int, name: str, kind: str) -> None:
    """The whole of a worker: no XAUTOCLAIM, no timer, no second queue.

    A ``slow`` one never finishes, a ``quick`` one fails on poison.
    """
    client = _connect(port)
    poll = ("XREADGROUP", "GROUP", GROUP, name, "COUNT", ORDERS // 2, "BLOCK", 0)
    request = packed((*poll, "STREAMS", STREAM, ">"))
    attempts: Counter[str] = Counter()
    client.send(request)
    print("waits", flush=True)
    while True:
        (reply,) = checked(client.receive(1))
        ((_, entries),) = reply
        for entry in items(entries):
            entry_id, order = text(items(entry)[0]), text(items(items(entry)[1])[1])
            attempts[entry_id] += 1
            if kind == "slow":
                print(f"took {entry_id}", flush=True)
            elif order == "poison" and kind == "quick":
                print(f"failed {entry_id} attempt {attempts[entry_id]}", flush=True)
            else:
                expect("acked", client.ask("XACK", STREAM, GROUP, entry_id), 1)
                print(f"finished {entry_id} ({order})", flush=True)
        if kind == "slow":
            signal.pause()
        client.send(request)


def _connect(port: int) -> Client:
    return Client(f"redis://127.0.0.1:{port}")


def expect(what: str, got: object, wanted: object) -> None:
    if got != wanted:
        msg = f"{what}: {got!r}, should be {wanted!r}"
        raise StepFailed(msg)


def items(reply: Reply) -> list[Reply]:
    return reply if isinstance(reply, list) else []


def text(reply: Reply) -> str:
    return reply.decode() if isinstance(reply, bytes) else str(reply)


def mapping(reply: Reply) -> dict[str, str]:
    words = [text(word) for word in items(reply)]
    return dict(zip(words[::2], words[1::2], strict=True))


if __name__ == "__main__":
    work(int(sys.argv[1]), sys.argv[2], sys.argv[3])

"""Every verb at random, on a server that is killed or stopped again and again.

The load runs in threads of this process, so that all notes bear one clock.
"""

from __future__ import annotations

import random
import tempfile
import threading
import time
from collections import Counter, deque
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from tests.crash.groups.client import Client
from tests.crash.groups.consuming import CONSUMING, ack, autoclaim, read
from tests.crash.groups.facts import End, Fact, GroupEnd, History, Id, Kind, entry_id
from tests.crash.groups.managing import MANAGING, create, resume
from tests.crash.groups.operations import (
    CONSUMERS,
    Profile,
    Request,
    Shared,
    Turn,
    nothing,
)
from tests.crash.groups.profiles import PROFILES
from tests.crash.groups.promises import Verdict, judge
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire, entry_ids, named

PRODUCERS = 2
BETWEEN_S = (1.0, 3.0)  # between two ends of the server
ASKED_MIN = 4000  # commands, however long they take
CLEAN = 0.25  # of them are orderly stops
DISCONNECTS = 0.005  # of a worker's turns begin on a new connection
BACKLOG_MAX = 150  # producers wait for the slowest group of their stream
DRAIN_TIMEOUT_S = 120.0
DRAIN_VISIBILITY_MS = 300
FLAGS = (
    "--durability=always",
    "--group-visibility-timeout-ms=400",
    # Small, so that kills hit checkpoints and changes of segment too.
    "--journal-segment-bytes=1mb",
    "--journal-max-bytes=8mb",
    "--checkpoint-bytes=128kb",
    "--stream-node-max-entries=20",
)
_VERBS = {**CONSUMING, **MANAGING}


@dataclass(slots=True)
class Load:
    """What the threads share with the one that kills."""

    port: int
    seed: int
    up: threading.Event = field(default_factory=threading.Event)
    going: threading.Event = field(default_factory=threading.Event)
    shared: dict[str, Shared] = field(default_factory=dict)

    def __post_init__(self) -> None:
        known: dict[str, deque[bytes]] = {}
        for profile in PROFILES:
            ids = known.setdefault(profile.stream, deque(maxlen=1000))
            self.shared[profile.label] = Shared(ids)


@dataclass(frozen=True, slots=True)
class Report:
    seed: int
    kills: int
    stops: int
    history: History
    end: End
    verdict: Verdict

    def lines(self) -> list[str]:
        answers = self.history.answers
        verbs = sorted({verb for verb, _ in answers})
        kinds = Counter(fact.kind for fact in self.history.facts)
        return [
            f"seed {self.seed}",
            f"{self.kills:8} kills (SIGKILL)",
            f"{self.stops:8} clean stops (SIGTERM)",
            f"{self.history.reconnects:8} reconnects",
            f"{self.history.drift_ns // 1000:8} us drift of the system's clock",
            f"{len(self.history.sent):8} XADD sent",
            f"{len(self.history.added):8} XADD answered",
            f"{kinds[Kind.HANDED] + kinds[Kind.TAKEN]:8} deliveries",
            "answered  refused     lost",
            *(
                f"{answers[verb, 'answered']:8} {answers[verb, 'refused']:8}"
                f" {answers[verb, 'lost']:8}  {verb}"
                for verb in verbs
            ),
            "checked",
            *(f"{n:8} {what}" for what, n in sorted(self.verdict.checked.items())),
            f"violations {len(self.verdict.broken)}",
            *(f"  {line}" for line in self.verdict.broken[:50]),
        ]


def run(seconds: float, seed: int = 0) -> Report:
    """The whole run, on a directory of its own."""
    dice = random.Random(seed)
    offset_ns = _offset_ns()
    history = History()
    ends: Counter[bool] = Counter()
    with tempfile.TemporaryDirectory() as directory:
        server = ServerProcess.start(Path(directory), *FLAGS)
        load = Load(server.port, seed)
        threads, clients = _threads(load)
        try:
            _set_up(load.port)
            load.going.set()
            load.up.set()
            for thread in threads:
                thread.start()
            stop_at = time.monotonic() + seconds
            while time.monotonic() < stop_at or _too_little(clients, threads):
                time.sleep(dice.uniform(*BETWEEN_S))
                clean = dice.random() < CLEAN
                ends[clean] += 1
                server = _again(server, Path(directory), load, history, clean=clean)
            load.going.clear()
            for thread in threads:
                thread.join()
            drainer = Client(load.port, load.up)
            clients.append(drainer)
            _drain(drainer, load)
            for clean in (True, False):
                ends[clean] += 1
                server = _again(server, Path(directory), load, history, clean=clean)
            end = _end(load.port)
        finally:
            load.going.clear()
            load.up.set()
            server.kill()
    for client in clients:
        history.merge(client.history)
    history.drift_ns = abs(_offset_ns() - offset_ns)
    rules = {profile.label: profile.rules for profile in PROFILES}
    verdict = judge(history, rules, end)
    return Report(seed, ends[False], ends[True], history, end, verdict)


def _too_little(clients: list[Client], threads: list[threading.Thread]) -> bool:
    """A busy machine needs longer until each rule has met something."""
    asked = sum(sum(list(client.history.answers.values())) for client in clients)
    return asked < ASKED_MIN and all(thread.is_alive() for thread in threads)


def _again(
    server: ServerProcess,
    directory: Path,
    load: Load,
    history: History,
    *,
    clean: bool,
) -> ServerProcess:
    load.up.clear()
    began_ns = time.monotonic_ns()
    if server.process.poll() is not None:
        history.errors += ["the server ended by itself", *server.lines[-10:]]
        clean = False
    elif clean:
        status = server.terminate()
        if status != 0:
            history.errors.append(f"a clean stop ended with {status}")
    else:
        server.kill()
    if any("Traceback" in line for line in server.lines):
        history.errors += ["the server met an error", *server.lines[-30:]]
    server = ServerProcess.start(directory, *FLAGS, port=load.port)
    if not clean:
        history.facts.append(
            Fact(Kind.CRASHED, "", None, began_ns, time.monotonic_ns())
        )
    load.up.set()
    return server


def _offset_ns() -> int:
    """Deadlines are wall times on the disk, and the notes are not."""
    return time.time_ns() - time.monotonic_ns()


def _set_up(port: int) -> None:
    with Wire(port) as wire:
        for profile in PROFILES:
            wire.call("XGROUP", "CREATE", profile.stream, profile.name, "0", "MKSTREAM")
            if profile.settings:
                names = profile.stream, profile.name
                wire.call("XGROUP", "CONFIG", "SET", *names, *profile.settings)


def _threads(load: Load) -> tuple[list[threading.Thread], list[Client]]:
    threads, clients = [], []
    streams = sorted({profile.stream for profile in PROFILES})
    for number in range(CONSUMERS + PRODUCERS):
        client = Client(load.port, load.up)
        if number < CONSUMERS:
            worker = _Worker(load, client, f"w{number}")
            turn = worker.turn
        else:
            stream = streams[number % len(streams)]
            turn = _Producer(load, client, f"p{number}", stream).turn
        arguments = (turn, load.going)
        threads.append(threading.Thread(target=client.run, args=arguments))
        clients.append(client)
    return threads, clients


class _Producer:
    def __init__(self, load: Load, client: Client, name: str, stream: str) -> None:
        self.client, self.name, self.stream = client, name, stream
        groups = [profile.label for profile in PROFILES if profile.stream == stream]
        self.shared = [load.shared[label] for label in groups]

    def turn(self) -> None:
        if max(shared.backlog for shared in self.shared) > BACKLOG_MAX:
            time.sleep(0.01)
            return
        history, stream = self.client.history, self.stream
        payload = f"{self.name}-{len(history.sent)}".encode()
        history.sent[payload] = time.monotonic_ns()

        def facts_of(id_: Any) -> Iterable[Fact]:
            history.added[stream, entry_id(id_)] = payload
            self.shared[0].known.append(id_)
            return ()

        self.client.ask(
            Request("XADD", ("XADD", stream, "*", "payload", payload), facts_of)
        )
        time.sleep(0.004)


class _Worker:
    def __init__(self, load: Load, client: Client, name: str) -> None:
        self.client = client
        self.dice = random.Random(f"{load.seed} {name}")
        self.turns = [
            Turn(profile, load.shared[profile.label], self.dice, name, client.reclaimed)
            for profile in PROFILES
        ]

    def turn(self) -> None:
        if self.dice.random() < DISCONNECTS:
            self.client.history.reconnects += 1
            self.client.connect()
        turn = self.dice.choice(self.turns)
        verbs = turn.profile.verbs
        (verb,) = self.dice.choices(list(verbs), list(verbs.values()))
        ask = _VERBS[verb](turn)
        if ask is not None:
            self.client.ask(ask, may_not_be_there=turn.profile.comes_and_goes)


def _drain(client: Client, load: Load) -> None:
    """Take and settle what is left; delays and claims end by themselves."""
    dice = random.Random(load.seed)
    client.connect()
    for profile in PROFILES:
        drained = replace(profile, visibility_ms=DRAIN_VISIBILITY_MS)
        turn = Turn(drained, load.shared[profile.label], dice, "last", client.reclaimed)
        if profile.comes_and_goes:
            client.ask(create(turn), may_not_be_there=True)
        client.ask(resume(turn))
        reset = ("visibility-timeout-ms", DRAIN_VISIBILITY_MS, "max-in-flight", 1000)
        more = ("max-dead-letters", 100000, "claims-follow", "timer")
        words = ("XGROUP", "CONFIG", "SET", profile.stream, profile.name, *reset, *more)
        client.ask(Request("XGROUP CONFIG SET", words, nothing))
        give_up_at = time.monotonic() + DRAIN_TIMEOUT_S
        while _backlog(client, profile):
            if time.monotonic() > give_up_at:
                break  # what is left is a violation
            client.ask(read(turn))
            if not profile.leases:
                client.ask(autoclaim(turn))
            if (settled := ack(turn)) is not None:
                client.ask(settled)
            else:
                time.sleep(0.02)
    client.close()


def _backlog(client: Client, profile: Profile) -> int:
    words = ("XGROUP", "DESCRIBE", profile.stream, profile.name)
    told = named(client.ask(Request("XGROUP DESCRIBE", words, nothing)))
    backlog: int = told["backlog"]
    return backlog


def _end(port: int) -> End:
    entries: dict[str, dict[Id, bytes]] = {}
    groups: dict[str, GroupEnd] = {}
    with Wire(port) as wire:
        for profile in PROFILES:
            names = profile.stream, profile.name
            if profile.stream not in entries:
                entries[profile.stream] = {
                    entry_id(id_): fields[1]
                    for id_, fields in wire.call("XRANGE", profile.stream, "-", "+")
                }
            told = named(wire.call("XGROUP", "DESCRIBE", *names))
            letters = wire.call("XDLQ", "LIST", *names)
            words = ("XREADGROUP", "GROUP", profile.name, "last", "COUNT", 1000)
            returned = entry_ids(wire.call(*words, "STREAMS", profile.stream, ">"))
            groups[profile.label] = GroupEnd(
                frozenset(entry_id(named(row)["id"]) for row in letters),
                told["backlog"] - told["lag"],
                told["lag"],
                tuple(map(entry_id, returned)),
            )
    return End(entries, groups)

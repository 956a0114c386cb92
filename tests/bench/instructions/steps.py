"""The commands whose instructions are counted, as steps of 40 clients."""

from __future__ import annotations

import random
import re
import socket
from collections.abc import Callable, Sequence
from functools import partial
from itertools import count

from hiredis import Reader, ReplyError

from felixresp.config import MiB
from tests.bench.harness.requests import JOB, LOAD_SCRIPT, RUN_SCRIPT, VALUE, packed
from tests.support.server_process import HOST
from tests.support.wire import REPLY_TIMEOUT_S

CLIENTS = 40
COUNT = 10
PIPELINE = 16
WARM_UP = 2  # rounds that are not counted: caches fill, dicts grow
ROUNDS = 4
_KEYS = _GROUPS = 1000
_HELD, _FILL = 100_000, 20
_VALUE = b"x" * 100
_ID = re.compile(rb"\r\n(\d+-\d+)\r\n")

Requests = Sequence[bytes]  # one for each client


class Steps:
    """What a client sends is counted where it has a name."""

    def __init__(self, port: int) -> None:
        connect = partial(socket.create_connection, (HOST, port), REPLY_TIMEOUT_S)
        self._clients = [connect() for _ in range(CLIENTS)]
        self._counts = False
        self._numbers = count()
        self._dice = random.Random(0)

    def serve(self, send: Callable[[], None], label: str) -> None:
        """Call ``send``, and have all of it served in one turn. With a label, which is
        the number of commands and their name, that turn stands between two marks."""
        raise NotImplementedError

    def streams(self) -> None:
        for key in ("jobs", "idle"):
            self._send([packed("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")])
        for steps in (self._short, self._stream, self._blocked, self._pipelined):
            self._repeat(steps)

    def lanes(self) -> None:
        """A job with the same two fields: plain, by key and by priority."""
        for name, setting in (
            ("plain", ()),
            ("keys", ("key-field", "tag")),
            ("priorities", ("priority-field", "tag")),
        ):
            self._send([packed("XGROUP", "CREATE", name, "g", "$", "MKSTREAM")])
            if setting:
                self._send([packed("XGROUP", "CONFIG", "SET", name, "g", *setting)])
            self._repeat(partial(self._job, name, 3 if name == "priorities" else _KEYS))

    def tasks(self) -> None:
        """A job of the same size without a task's name, and with one of three."""
        for key, field in (("unnamed", "kind"), ("named", "task")):
            self._send([packed("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")])
            self._repeat(partial(self._task, key, field))

    def trims(self) -> None:
        """``XADD MAXLEN ~`` while groups keep up, and while one of them holds entries.
        A step fills several stream nodes, so it has its share of trims."""
        for groups in (1, _GROUPS):
            key = f"capped-{groups}"
            for number in range(groups):
                self._send([packed("XGROUP", "CREATE", key, number, "$", "MKSTREAM")])
            self._repeat(partial(self._capped, key, groups, "finished", range(groups)))
            self._repeat(partial(self._capped, key, groups, "held", range(1, groups)))

            for _ in range(_HELD // (CLIENTS * _FILL)):
                add = packed("XADD", key, "*", "field", _VALUE)
                self._send([add * _FILL] * CLIENTS, each=_FILL)
            label = f"{_HELD:,} held"
            self._repeat(partial(self._capped, key, groups, label, range(1, groups)))

    def types(self) -> None:
        self._send([packed(*LOAD_SCRIPT)])
        self._send([packed("HSET", "job", *JOB)])
        self._repeat(self._types)

    def _repeat(self, steps: Callable[[], None]) -> None:
        for number in range(WARM_UP + ROUNDS):
            self._counts = number >= WARM_UP
            steps()

    def _short(self) -> None:
        self._send([packed("PING")] * CLIENTS, "PING")
        self._send([packed("SET", "key", _VALUE)] * CLIENTS, "SET")
        self._send([packed("GET", "key")] * CLIENTS, "GET")

    def _stream(self) -> None:
        one = packed("XADD", "jobs", "*", "field", _VALUE)
        self._send([one] * CLIENTS, "XADD")
        pairs = [word for n in range(5) for word in (f"field-{n}", _VALUE[:20])]
        self._send([packed("XADD", "five", "*", *pairs)] * CLIENTS, "XADD of 5 fields")
        for _ in range(COUNT - 1):
            self._send([one] * CLIENTS)
        self._work("jobs", "")

    def _job(self, key: str, tags: int) -> None:
        for number in range(COUNT):
            adds = [
                packed("XADD", key, "*", "f", _VALUE, "tag", next(self._numbers) % tags)
                for _ in range(CLIENTS)
            ]
            self._send(adds, "" if number else f"XADD, {key}")
        self._work(key, f", {key}")

    def _task(self, key: str, field: str) -> None:
        adds = [
            packed("XADD", key, "*", field, f"shop.task{n % 3}", "args", _VALUE)
            for n in range(CLIENTS)
        ]
        for _ in range(COUNT + 1):
            self._send(adds)
        self._work(key, f", {key}")
        polls = [packed("XPOLL", key, "g", f"w{n}", "COUNT", 1) for n in range(CLIENTS)]
        read = self._send(polls, f"XPOLL of 1, {key}")
        acks = [packed("XACK", key, "g", _ID.findall(reply)[0]) for reply in read]
        self._send(acks, f"XACK of 1, {key}")

    def _work(self, key: str, suffix: str) -> None:
        reads = [_read(key, n) for n in range(CLIENTS)]
        read = self._send(reads, f"XREADGROUP of {COUNT}{suffix}")
        acks = [packed("XACK", key, "g", *_ID.findall(reply)) for reply in read]
        self._send(acks, f"XACK of {COUNT}{suffix}")

    def _blocked(self) -> None:
        half = CLIENTS // 2
        silent, add = [b""] * half, packed("XADD", "idle", "*", "field", _VALUE)
        reads = [_read("idle", n) for n in range(half)]
        self._put(reads, "XREADGROUP that blocks")
        replies = self._send([*silent, *[add] * half], "XADD that wakes a reader")
        acks = [packed("XACK", "idle", "g", *_ID.findall(r)) for r in replies[:half]]
        self._send(acks, "XACK of 1")

    def _pipelined(self) -> None:
        add = packed("XADD", "piped", "*", "field", _VALUE)
        self._send([add * PIPELINE] * CLIENTS, "XADD, pipelined", PIPELINE)

    def _capped(self, key: str, groups: int, label: str, working: range) -> None:
        for number in working:
            self._send([packed("XGROUP", "SETID", key, number, "$")])
        add = packed("XADD", key, "MAXLEN", "~", 1000, "*", "field", _VALUE)
        name = f"XADD ~, {label}" + (f", {groups:,} groups" if groups > 1 else "")
        self._send([add * PIPELINE] * CLIENTS, name, PIPELINE)

    def _types(self) -> None:
        """Pipelined. HSET, SADD and ZADD add a member to a growing collection."""
        members = [f"job:{next(self._numbers):016}" for _ in range(CLIENTS * PIPELINE)]
        score = partial(self._dice.randrange, 10**12)
        first_ten = ("-inf", 10**12, "LIMIT", 0, 10)
        commands = {
            "INCR": lambda _: ("INCR", "counter"),
            "LPUSH": lambda _: ("LPUSH", "list", VALUE),
            "BRPOP": lambda _: ("BRPOP", "list", 1),
            "HSET": lambda member: ("HSET", "hash", member, VALUE),
            "HGETALL of 8": lambda _: ("HGETALL", "job"),
            "SADD": lambda member: ("SADD", "set", member),
            "ZADD": lambda member: ("ZADD", "sorted", score(), member),
            "ZSCORE": lambda member: ("ZSCORE", "sorted", member),
            "ZRANGEBYSCORE of 10": lambda _: ("ZRANGEBYSCORE", "sorted", *first_ten),
            "script of 10 calls": lambda _: RUN_SCRIPT,
        }
        for name, command in commands.items():
            each = [packed(*command(member)) for member in members]
            requests = [b"".join(each[n::CLIENTS]) for n in range(CLIENTS)]
            self._send(requests, name, PIPELINE)

    def _send(self, requests: Requests, name: str = "", each: int = 1) -> list[bytes]:
        """One request, or ``each`` in a row, of every client; the replies."""
        self._put(requests, name, each)
        return [_receive(client, each) for client in self._clients[: len(requests)]]

    def _put(self, requests: Requests, name: str, each: int = 1) -> None:
        def send() -> None:
            for client, request in zip(self._clients, requests, strict=False):
                client.sendall(request)

        commands = each * sum(map(bool, requests))
        self.serve(send, f"{commands} {name}" if name and self._counts else "")


def _receive(client: socket.socket, replies: int) -> bytes:
    """Raises an error reply: a refused command would be counted as a cheap one."""
    reader, received = Reader(), b""
    while replies:
        reply = reader.gets()
        if isinstance(reply, ReplyError):
            raise reply
        if reply is False:
            part = client.recv(MiB)
            if not part:
                raise ConnectionResetError
            reader.feed(part)
            received += part
        else:
            replies -= 1
    return received


def _read(key: str, number: int) -> bytes:
    words = "XREADGROUP", "GROUP", "g", f"worker-{number}", "COUNT", COUNT
    return packed(*words, "BLOCK", 1000, "STREAMS", key, ">")

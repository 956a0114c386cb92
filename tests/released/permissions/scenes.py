"""What random users do on two servers at once. Each scene counts its
outcomes in ``seen``, by place and by command."""

from __future__ import annotations

import re
from collections import Counter
from contextlib import ExitStack, closing
from functools import partial

from conformance.wire import Connection
from felixresp.commands.table import COMMANDS
from tests.released.permissions.dice import (
    FUTURE_MS,
    GROUPS,
    KEYS,
    LISTS,
    STREAMS,
    STRINGS,
    Dice,
)
from tests.released.permissions.pair import CLOSED, Pair, only_refusal, outcome
from tests.support.waiting import until

GUARDED = {
    command.name.decode(): command
    for outer in COMMANDS.values()
    for command in (outer, *outer.subcommands.values())
    if command.keys or command.names_channel
}
# Their options decide what they need, or they need several things.
_INTRICATE = [
    "set",
    "sort",
    "sort_ro",
    "bitfield",
    "xackadd",
    "xjob|add",
    "xread",
    "xreadgroup",
]
_USERS = "ann", "bob", "default"
_PREFIXES = {
    "toplevel": (),
    "call": ("EVAL", "return redis.call(unpack(ARGV))", "0"),
    # The verdict on a script's first call must not hold for its second.
    "pcall": (
        "EVAL",
        "redis.pcall(ARGV[1], 'a', unpack(ARGV, 3)) return redis.pcall(unpack(ARGV))",
        "0",
    ),
    "check": ("EVAL", "return redis.acl_check_cmd(unpack(ARGV)) and 1 or 0", "0"),
}
_GROUPS = [(key, group) for key in STREAMS for group in GROUPS]
_FEED = [("XADD", key, "*", "f", "v") for key in STREAMS]
_SETUP = (
    ("FLUSHALL",),
    ("ACL", "LOG", "RESET"),
    *[("SET", key, "v") for key in STRINGS],
    *[("XADD", key, f"{FUTURE_MS}-0", "f", "v") for key in STREAMS],
    *[("XGROUP", "CREATE", *group, "$") for group in _GROUPS],
)
_DATA = (
    ("DBSIZE",),
    ("MGET", *KEYS),
    *[("LRANGE", key, "0", "-1") for key in LISTS],
    *[("XRANGE", key, "-", "+") for key in STREAMS + LISTS],
    *[("XPENDING", *group) for group in _GROUPS],
)


class Stage(ExitStack):
    """One seed's users, data and connections."""

    def __init__(self, ports: list[int], seed: str, seen: Counter) -> None:
        super().__init__()
        self.ports, self.dice, self.seen = ports, Dice(seed), seen
        self.history: list = []

    def play(self, scene: str) -> None:
        self.admin = self._connect("admin")
        assert self.admin.run(("AUTH", "admin", "pw"), *_SETUP)[0] == "+OK"
        for user in _USERS:
            self._renew(user)
        getattr(self, scene)()
        self.admin.run(("ACL", "LOG", "10000"))
        if scene != "every_command":
            self.admin.run(*_DATA)

    def every_command(self) -> None:
        released = self.admin.connections[0].call(b"COMMAND", b"LIST").parts
        names = sorted(GUARDED.keys() & {name.text.decode() for name in released})
        names += _INTRICATE * 6 + [n for n in names if GUARDED[n].names_channel] * 2
        self.dice.shuffle(names)
        for start in range(4):
            self._log_in()
            self._try_commands(names[start::4])

    def _try_commands(self, names: list[str]) -> None:
        requests = [self.dice.request(GUARDED[name]) for name in names]
        dry = self.admin.run(*[("ACL", "DRYRUN", self.user, *r) for r in requests])
        for name, reply in zip(names, dry, strict=True):
            self._count("dryrun", name, reply)
        if self.client.run(["MULTI"]) == ["+OK"]:
            self.client.run(*requests)
            if self.client.run(["DISCARD"]) != ["+OK"]:
                return
        harmless = [
            request
            for name, request in zip(names, requests, strict=True)
            if "subscribe" not in name and "blocking" not in GUARDED[name].categories
        ]
        for reply in self.client.run(*harmless, view=only_refusal):
            self.seen["sent", outcome(reply)] += 1

    def fast_paths(self) -> None:
        self.admin.run(*_FEED * 3)
        self._log_in()
        requests = [self.dice.hot_request() for _ in range(20)]
        for place in _PREFIXES:
            self._run(place, requests)
        for start in range(0, len(requests), 2):
            self._transact("exec", requests[start : start + 2])

    def changes(self) -> None:
        """The same requests before and after, so that a remembered verdict shows."""
        for place in ("connected", "before-exec", "inside-exec") * 2:
            self.admin.run(*_FEED)
            self._log_in()
            requests = [self.dice.hot_request() for _ in range(10)]
            allowed = self._run("toplevel", requests)
            allowed += [
                [*_PREFIXES["call"], *r] for r in self._run("call", allowed[:2])
            ]
            sender, change = self.admin, self.dice.change(self.user)
            if place != "before-exec" and self.dice.chance(0.3):
                sender, change = self.client, ["AUTH", self.dice.choice(_USERS), "pw"]
            if place == "before-exec":
                self._transact(place, allowed, change)
            elif place == "inside-exec":
                self._transact(place, [*allowed[:2], change, *allowed])
            else:
                sender.run(change)
                self._run(place, allowed)
            self._run("toplevel", requests)

    def blocked(self) -> None:
        for _ in range(20):  # Until a request is allowed to block.
            self._log_in()
            request = self.dice.blocking_request()
            self.client.send(request)
            sides = zip(self.admin.connections, self.client.connections, strict=True)
            old, new = [until(partial(_state, *side)) for side in sides]
            assert new == old, f"{request} is {new}, and was {old}"
            if new == "blocked":
                self._wake(request)
                return
            self.client.read(request)

    def _wake(self, request: list[str]) -> None:
        self.admin.run(*[self.dice.change(self.user) for _ in range(2)])
        pushes = [("RPUSH", key, "v") for key in LISTS]
        self.admin.run(["MULTI"], *_FEED, *pushes, ["EXEC"])
        self._count("woken", request[0], self.client.read(request))

    def _connect(self, name: str) -> Pair:
        return self.enter_context(closing(Pair(self.ports, name, self.history)))

    def _renew(self, user: str) -> None:
        rules = "on", self.dice.choice(("nopass", ">pw")), *self.dice.rules()
        assert self.admin.run(("ACL", "SETUSER", user, *rules)) == ["+OK"]

    def _log_in(self) -> None:
        """Make a new client with new rules. As "default" it does not authenticate."""
        dice = self.dice
        self.user = dice.choice(_USERS)
        self._renew(self.user)
        self.client = self._connect("client")
        self.client.run(["PING"])  # The servers have accepted it.
        if self.user != "default":
            hello = "HELLO", dice.choice("23"), "AUTH", self.user, "pw"
            assert self.client.run(hello, view=outcome) == ["allowed"]
        elif dice.chance(0.5):  # Also lets in those who came while it had a password.
            self.admin.run(("ACL", "SETUSER", "default", "nopass"))

    def _run(self, place: str, requests: list) -> list:
        """Return the requests that were allowed."""
        prefix = _PREFIXES.get(place, ())
        replies = self.client.run(*[(*prefix, *request) for request in requests])
        return [
            request
            for request, reply in zip(requests, replies, strict=True)
            if self._count(place, request[0], reply) == "allowed"
        ]

    def _transact(self, place: str, requests: list, *before_exec: list[str]) -> None:
        if self.client.run(["MULTI"]) != ["+OK"]:
            return
        self._run("queued", requests)
        self.admin.run(*before_exec)
        (result,) = self.client.run(["EXEC"])
        if isinstance(result, list):
            for request, reply in zip(requests, result[1:], strict=True):
                self._count(place, request[0], reply)

    def _count(self, place: str, name: str, reply) -> str:
        found = "no" if (place, reply) == ("check", ":0") else outcome(reply)
        self.seen[place, found] += 1
        if found not in ("error", CLOSED):
            verdict = "allowed" if found == "allowed" else "refused"
            self.seen[f"{place}:{name.lower()}", verdict] += 1
        return found


def _state(admin: Connection, client: Connection) -> str | None:
    if re.search(rb"\bblocked_clients:1\b", admin.call(b"INFO", b"clients").text):
        return "blocked"
    return "answered" if client.has_reply() else None

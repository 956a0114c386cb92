"""Plays moves on two servers at once, up to the first reply that differs.

What one client sends on end goes out together, and both servers have answered it
before another client speaks. Who is blocked, and who was woken, is known for certain:
when a later PING is answered, so was all before it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain, groupby
from operator import attrgetter

from ..player import CLOSED, NOTHING, QUIET_S, Player
from ..script import TOKEN, argument
from ..servers import Target
from ..wire import Connection, ConnectionClosed, NoReply, Reply, request, without_newer
from .hashes_and_sets import UNORDERED
from .sentences import BLOCKING_POP, Move

# Times that two servers took for themselves are equal when they are this near. A time
# is: the value of one of these fields; in a list that begins with an entry's ID and
# ends with two integers, the first of those; any other integer of this size.
TIME_TOLERANCE_MS = 10_000
TIME_FIELDS = frozenset((b"idle", b"inactive", b"seen-time", b"active-time"))
TIMES = range(900_000, 10**13)


@dataclass(slots=True)
class Played:
    """What a sequence came to, written as the steps of a case."""

    steps: list[str] = field(default_factory=list)
    replies: int = 0
    difference: tuple[bytes, bytes] | None = None  # at the last step


def alike(one: Reply, other: Reply, *, is_time: bool = False) -> bool:
    """Whether felixresp's reply and the reference's differ in nothing but times that
    are near."""
    if one.raw == other.raw:
        return one.raw not in (CLOSED, NOTHING)
    if one.parts is None or other.parts is None:
        return one.kind == other.kind == b":" and _near(one, other, is_time=is_time)
    if one.raw.partition(b"\r")[0] != other.raw.partition(b"\r")[0]:
        return False  # another type or number of parts
    place = _place_of_time(one.parts)
    names = chain((None,), one.parts)
    return all(
        alike(a, b, is_time=at == place or (name and name.text) in TIME_FIELDS)
        for at, (name, a, b) in enumerate(
            zip(names, one.parts, other.parts, strict=False)
        )
    )


def _in_order(reply: Reply) -> Reply:
    """Sort every list of strings."""
    if reply.parts is None:
        return reply
    parts = [_in_order(part) for part in reply.parts]
    if all(part.kind == b"$" for part in parts):
        parts.sort(key=attrgetter("raw"))
    head = reply.raw.partition(b"\n")[0] + b"\n"
    return Reply(head + b"".join(part.raw for part in parts), parts=tuple(parts))


def _place_of_time(parts: Sequence[Reply]) -> int:
    counted = [part.kind for part in parts[-2:]] == [b":", b":"]
    return len(parts) - 2 if counted and b"-" in parts[0].text else -1


def _near(one: Reply, other: Reply, *, is_time: bool) -> bool:
    a, b = int(one.text), int(other.text)
    if not is_time and not (a in TIMES and b in TIMES):
        return False
    return min(a, b) >= 0 and abs(a - b) <= TIME_TOLERANCE_MS


class Lockstep:
    """One sequence on two servers, each with clients of its own."""

    def __init__(self, targets: Sequence[Target], protocol: int) -> None:
        self._players: list[Player] = []
        self._blocked: list[str] = []
        self._unordered: set[str] = set()  # Clients that await such a reply.
        self._played = Played()
        for target in targets:
            self._players.append(Player(target.host, target.port, protocol))

    def close(self) -> None:
        for player in self._players:
            player.close()

    def play(self, moves: Iterable[Move]) -> Played:
        for player in self._players:
            player.clear()
        for name, commands in _batches(moves):
            if name not in self._blocked:
                self._send(name, commands)
                self._wake()
            if self._played.difference:
                break
        return self._played

    def _send(self, name: str, commands: Sequence[str]) -> None:
        for player in self._players:
            player.connection(name).send_raw(
                b"".join(
                    request([argument(w, player.value) for w in TOKEN.findall(command)])
                    for command in commands
                )
            )
        *first, last = commands
        prefix = "" if name == "a" else f"{name}> "
        for command in first:
            self._compare(name, prefix + command)
            if self._played.difference:
                return
        if _may_block(last) and not self._is_answered(name, pings=2):
            self._blocked.append(name)
            self._played.steps.append(f"{name} blocks: {last}")
        else:
            self._compare(name, prefix + last)

    def _wake(self) -> None:
        """Take the replies of clients that the last command woke."""
        if not self._blocked:
            return
        self._catch_up()
        for name in tuple(self._blocked):
            if self._is_answered(name):
                self._blocked.remove(name)
                self._compare(name, f"{name} gets")

    def _is_answered(self, name: str, pings: int = 0) -> bool:
        """By one of the two at least: the other's reply is waited for then."""
        for _ in range(pings):
            self._catch_up()
        return any(p.connection(name).has_reply() for p in self._players)

    def _catch_up(self) -> None:
        for player in self._players:
            player.observer.send(b"PING")
        for player in self._players:
            player.observer.read()

    def _compare(self, name: str, step: str) -> None:
        played = self._played
        one, other = (_read(player.connection(name)) for player in self._players)
        played.replies += 1
        if not UNORDERED.isdisjoint(step.split()):
            self._unordered.add(name)
        if name in self._unordered:
            one, other = _in_order(one), _in_order(other)
            if one.raw != b"+QUEUED\r\n" and not one.is_error:
                self._unordered.remove(name)
        if one.raw != other.raw or one.raw in (CLOSED, NOTHING):
            if alike(without_newer(one), without_newer(other)):
                step = f"~% {step}"
            else:
                played.difference = one.raw, other.raw
        played.steps.append(step)


def _batches(moves: Iterable[Move]) -> Iterator[tuple[str, list[str]]]:
    """The commands of one client up to another's, or to one that may block."""
    for name, run in groupby(moves, attrgetter("connection")):
        batch: list[str] = []
        for command in chain.from_iterable(move.commands for move in run):
            batch.append(command)
            if _may_block(command):
                yield name, batch
                batch = []
        if batch:
            yield name, batch


def _may_block(command: str) -> bool:
    return " BLOCK " in command or BLOCKING_POP.match(command) is not None


def _read(connection: Connection) -> Reply:
    """A note stands for a reply that does not come."""
    try:
        return connection.read(QUIET_S)
    except ConnectionClosed:
        return Reply(CLOSED)
    except NoReply:
        return Reply(NOTHING)


def play(targets: Sequence[Target], protocol: int, moves: Iterable[Move]) -> Played:
    lockstep = Lockstep(targets, protocol)
    try:
        return lockstep.play(moves)
    finally:
        lockstep.close()

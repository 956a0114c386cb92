"""Random commands: sentences of the grammar, some with a mistake in them.

One seed gives one sequence for the same set of known commands. Names and IDs are
few, so that commands meet; new IDs grow as the sequence does.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from random import Random

from . import scripts
from .grammar import COMMANDS, NEEDS, RULES, STRAY

CONNECTIONS = ("a", "a", "b", "c", "d")  # a does not block
TURN_SHARE = 0.2  # of the moves: another client speaks
MISTAKEN_SHARE = 0.04  # of the commands
NODE_ENTRIES = (100, 100, 2, 3, 5, 10, 0)
NODE_BYTES = (4096, 4096, 4096, 0, 60, 200, 1000)
_RULE = re.compile(r"<([\w-]+)>")
_FIXED = re.compile(r"^(SPOP|SRANDMEMBER|HRANDFIELD|[HS]SCAN) | \* |\{(id|now)")
_BLOCKING = re.compile(r" BLOCK \d+")
BLOCKING_POP = re.compile(r"\bB([LR]|Z)(M?POP|MOVE)[^;]*(?= ;|$)")
# A time so short that it may pass between two commands, or not.
_SHORT_TIME = re.compile(
    r"\b(BLOCK|IDLE|CLAIM|P?X|EX|X(AUTO)?CLAIM( \S+){3}|P?SETEX \S+|H?P?EXPIRE \S+)"
    r" 0*[1-9]\d{0,5}(?= |$)"
)


@dataclass(frozen=True, slots=True)
class Move:
    """Commands that one client sends with nothing between them."""

    connection: str
    commands: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Choice:
    """One of several sentences of words, rules and further choices."""

    sentences: tuple[tuple[str | Choice, ...], ...]


def parse(text: str) -> Choice:
    return _parse(iter(text.replace("[", " [ ").replace("]", " ] ").split()))


def _parse(words: Iterator[str], end: str = "") -> Choice:
    sentences: list[list[str | Choice]] = [[]]
    for word in words:
        if word == end:
            break
        if word == "|":
            sentences.append([])
        elif word == "(":
            sentences[-1].append(_parse(words, ")"))
        elif word == "[":
            optional = _parse(words, "]").sentences
            left_out = ((),) * 2 * len(optional)  # two times of three
            sentences[-1].append(Choice((*optional, *left_out)))
        else:
            sentences[-1].append(word)
    return Choice(tuple(map(tuple, sentences)))


def is_fixed(move: Move) -> bool:
    """Whether one word less could show the time, or a client's ID."""
    return any(_FIXED.search(c) or BLOCKING_POP.match(c) for c in move.commands)


def is_timeless(command: str) -> bool:
    """Whether its reply is the same a second later."""
    return _SHORT_TIME.search(command) is None


class Speaker:
    """Makes the moves of one sequence from the commands that are ``known``.

    ``known`` holds names as COMMAND LIST gives them.
    """

    def __init__(self, seed: int, known: Collection[str]) -> None:
        self._random = Random(seed)
        self._newest_ms = 0
        self._connection = CONNECTIONS[0]
        self._missing = {f"<{r}>" for r, name in NEEDS.items() if name not in known}
        self._commands: list[Choice] = []
        self._often: list[int] = []
        for often, text in (
            row.split(maxsplit=1) for row in COMMANDS.split("\n") if row
        ):
            choice = parse(text)
            if _is_known(text, known) and self._missing.isdisjoint(*choice.sentences):
                self._commands.append(choice)
                self._often.append(int(often))
        self._single = [c for c in self._commands if ";" not in c.sentences[0]]

    def moves(self, count: int) -> list[Move]:
        """The first sets where nodes of streams end."""
        pick = self._random.choice
        settings = (
            f"CONFIG SET stream-node-max-entries {pick(NODE_ENTRIES)}",
            f"CONFIG SET stream-node-max-bytes {pick(NODE_BYTES)}",
        )
        return [Move("a", settings), *(self._move() for _ in range(count))]

    def _move(self) -> Move:
        if self._random.random() < TURN_SHARE:
            self._connection = self._random.choice(CONNECTIONS)
        connection = self._connection
        said = self._say(self._random.choices(self._commands, self._often)[0])
        if connection == "a":
            said = BLOCKING_POP.sub("PING", _BLOCKING.sub("", said))
        commands = said.split(" ; ")
        move = Move(connection, tuple(commands))
        if is_fixed(move) or self._random.random() >= MISTAKEN_SHARE:
            return move
        *first, last = commands
        mistaken = self._mistaken(last)
        return Move(connection, (*first, mistaken)) if is_timeless(mistaken) else move

    def _say(self, choice: Choice) -> str:
        sentence = self._random.choice(choice.sentences)
        if not self._missing.isdisjoint(sentence):
            return ""
        parts = (
            self._say(part) if isinstance(part, Choice) else _RULE.sub(self._rule, part)
            for part in sentence
        )
        return " ".join(filter(None, parts))

    def _rule(self, found: re.Match[str]) -> str:
        name = found[1]
        return _MADE[name](self) if name in _MADE else self._say(_PARSED[name])

    def _mistaken(self, command: str) -> str:
        """A word is left out, said twice, another one, or at another place."""
        words = command.split(" ")
        word = words.pop(self._random.randrange(len(words)))
        at = self._random.randrange(len(words) + 1)
        instead = ((), (word, word), (self._random.choice(STRAY),), (word,))
        words[at:at] = self._random.choice(instead)
        return " ".join(words) or command

    # --- words made on the spot

    def _command(self) -> str:
        return self._say(self._random.choice(self._single))

    def _new(self) -> str:
        """Mostly above every ID before it."""
        self._newest_ms += self._random.choice((0, 1, 1, 1, 2))
        return f"{self._newest_ms}-{self._random.choice('0012**')}"

    def _id(self) -> str:
        ms = self._newest_ms + 1 - int(self._random.expovariate(1 / 8))
        return f"{max(ms, 0)}{self._random.choice(('', '-0', '-0', '-1', '-2'))}"

    def _above(self) -> str:
        return f"({self._id()}"

    def _seconds(self) -> str:
        """So many that no two are near each other."""
        return str(self._random.randrange(10**4, 10**6) * 100)

    def _ms(self) -> str:
        return f"{self._seconds()}000"


_PARSED: Mapping[str, Choice] = {name: parse(text) for name, text in RULES.items()}
_MADE: Mapping[str, Callable[[Speaker], str]] = {
    "command": Speaker._command,
    "lua": lambda speaker: scripts.script(speaker._random),
    "library": lambda speaker: scripts.library(speaker._random),
    "new": Speaker._new,
    "id": Speaker._id,
    "above": Speaker._above,
    "seconds": Speaker._seconds,
    "ms": Speaker._ms,
}


def _is_known(text: str, known: Collection[str]) -> bool:
    """A container is known by its subcommands."""
    name, *rest = text.lower().removeprefix("(").split()
    return name in known and (
        f"{name}|help" not in known or f"{name}|{rest[0]}" in known
    )

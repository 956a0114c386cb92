"""Random ACL rules and requests, over so few names that they often meet."""

# ruff: noqa: SIM905 - as lists, these words would fill pages

from __future__ import annotations

import random

from felixresp.commands.command import Command
from felixresp.commands.operations.introspection import Argument, read_grammar

STREAMS = "a", "abc", "a:b:c", "bc", "STREAMS", ""
STRINGS = "ab", "aba", "a*", "Ac", "a\\", "b\n\xff"
LISTS = "ac", "b/c"
KEYS = STREAMS + STRINGS + LISTS
GROUPS = "g", "STREAMS", "GROUP"
FUTURE_MS = 9 * 10**12  # After an entry of this time, XADD * needs no clock.

_PATTERNS = (
    *r"""a ab abc bc STREAMS a* a* a* ab* b* S* *c *c *a *b* a*c a*b*c a*a ab*ba a*b*bc
    a** * ** ** ? ?? a? ?* b?? [ab]* [^a]* [c-a]c a[ a[] a\* a\\ \a* a[*b]""".split(),
    "a\\",
    "",
)
_COMMAND_RULES = """-@write -@read -@stream -@consume -@manage -@fast -@blocking
    +@read +@write +@stream +@consume +@manage +@pubsub -ping -get -set -xadd -xtrim
    -xread -xreadgroup -xack -xpoll +get +xadd +xackadd +xjob|add -xgroup +xgroup|create
    -xinfo|groups""".split()
_FIRST_ARGUMENTS = """get|ab get|ac set|AB xadd|a xadd|streams xack|abc xtrim|bc ping|a
    xread|count xreadgroup|group publish|a""".split()
_ODD_WORDS = *KEYS, *"streams GROUP COUNT NOACK GET get SET STORE BY 0 1 2 -1".split()
_ODD_OPTIONS = (
    *("NOACK", "MAXCOUNT 2", "MAXSIZE 9999", "CLAIM 9999999", "COUNT STREAMS", "COUNT"),
    *("GROUP g c", "group STREAMS STREAMS", "Group GROUP g", "BLOCK x", "what"),
)


class Dice(random.Random):
    def chance(self, share: float) -> bool:
        return self.random() < share

    def some(self, choices, least: int, most: int) -> list:
        return self.choices(choices, k=self.randint(least, most))

    def rules(self) -> list[str]:
        """They replace all permissions of a user, and leave its passwords."""
        rules = "clearselectors resetkeys resetchannels allgroups -@all".split()
        if self.chance(0.1):
            return [*rules, "+@all", "~*", self.choice(("&*", "&a*"))]
        rules += self._selector()
        if self.chance(0.9):
            rules += "+@transaction", "+eval", "+acl"
        others = range(self.choice((0, 0, 1, 1, 3)))
        return rules + [f"({' '.join(self._selector())})" for _ in others]

    def _selector(self) -> list[str]:
        rules = ["+@all"] * self.chance(0.8) + self.some(_COMMAND_RULES, 0, 3)
        for rule in self.some(_FIRST_ARGUMENTS, 0, 1):
            rules += "-" + rule.partition("|")[0], "+" + rule
        modes = "~", "~", "%R~", "%W~", "%RW~"
        keys = [self.choice(modes) + each for each in self.some(_PATTERNS, 0, 6)]
        rules += ["~*"] if "~*" in keys or self.chance(0.15) else keys
        channels = ["&" + each for each in self.some(_PATTERNS, 0, 3)]
        rules += ["&*"] if "&*" in channels else channels
        if self.chance(0.4):
            rules.append("resetgroups")
            for key in self.some(("*", "*", "a*", "*c", "abc", "[^a]*"), 0, 3):
                rules.append(f"group:{key}/{self.choice((*GROUPS, '*', '[gG]*'))}")
        return rules

    def change(self, user: str) -> list[str]:
        if self.chance(0.1):
            return ["ACL", "DELUSER", user]
        small = "off on nopass >pw resetkeys resetgroups resetchannels clearselectors"
        rule = self.choice(self.choice((small.split(), _COMMAND_RULES)))
        return ["ACL", "SETUSER", user, *(self.rules() if self.chance(0.5) else [rule])]

    def request(self, command: Command) -> list[str]:
        """By the command's grammar, but a numkeys is right only by chance."""
        name = [self._spelled(word) for word in command.name.decode().split("|")]
        return name + self._damaged(self._words(read_grammar(command.row.grammar)), 0.2)

    def _words(self, arguments: list[Argument]) -> list[str]:
        words = []
        for argument in arguments:
            least = 0 if "optional" in argument.flags else 1
            for _ in range(
                self.randint(least, 3 if "multiple" in argument.flags else 1)
            ):
                words += [self._spelled(argument.token)] if argument.token else []
                if argument.kind == "oneof":
                    words += self._words([self.choice(argument.parts)])
                elif argument.kind == "block":
                    words += self._words(argument.parts)
                elif argument.kind != "pure-token":
                    words.append(self.choice(_values(argument)))
        return words

    def hot_request(self) -> list[str]:
        """Mostly a form with a fast path. It never blocks."""
        stream = self.choice(STREAMS if self.chance(0.9) else KEYS)
        string, value = self.choice(STRINGS), str(self.randrange(100))
        group, id_ = self.choice(GROUPS), f"{FUTURE_MS}-{self.randint(1, 3)}"
        cap = self._spelled("MAXLEN"), "~", "1000"
        forms = (
            ["PING", *["a"] * self.chance(0.2)],
            ["GET", string],
            ["SET", string, value, *[self._spelled("GET")] * self.chance(0.2)],
            ["XADD", stream, *cap * self.chance(0.3), "*", "f", value],
            ["XTRIM", stream, *cap],
            ["XACK", stream, group, id_],
            ["PUBLISH", string, value],
            self._read("XREAD"),
            self._read("XREADGROUP"),
            self._read("XREADGROUP"),
        )
        name, *words = self.choice(forms)
        return [self._spelled(name), *self._damaged(words, 0.1)]

    def blocking_request(self) -> list[str]:
        poll = "XPOLL", self.choice(STREAMS), self.choice(GROUPS), "c"
        forms = (
            self._read("XREAD", "BLOCK", "0"),
            self._read("XREADGROUP", "BLOCK", "0"),
            ["BLPOP", *self.some(LISTS, 1, 2), "0"],
            [*poll, "BLOCK", "0"],
        )
        return self.choice(forms)

    def _read(self, name: str, *block: str) -> list[str]:
        words, id_ = [name], "$" if block else "0"
        if name == "XREADGROUP":
            words += self._spelled("GROUP"), *self.choices(GROUPS, k=2)
            id_ = ">" if self.chance(0.9) else "0"
        words += [self._spelled("COUNT"), "1"] * self.chance(0.7)
        words += self.choice(_ODD_OPTIONS).split() * self.chance(0.25)
        keys = self.choices(STREAMS, k=self.choice((1, 1, 1, 2, 2, 3)))
        return [*words, *block, self._spelled("STREAMS"), *keys, *[id_] * len(keys)]

    def _spelled(self, word: str) -> str:
        return self.choices((word.upper(), word.lower(), word.title()), (6, 3, 1))[0]

    def _damaged(self, words: list[str], share: float) -> list[str]:
        while self.chance(share):
            at = self.randint(0, len(words))
            words[at : at + self.choice((0, 1, 1, 9))] = self.some(_ODD_WORDS, 0, 1)
        return words


def _values(argument: Argument) -> tuple[str, ...]:
    name = argument.name
    if name == "numkeys":
        return *"1111222230", "99", "-1", "01", "x", str(2**63 - 1), str(2**64)
    if name in ("group", "consumer"):
        return GROUPS
    if argument.kind == "pattern":
        return _PATTERNS
    if argument.kind == "key" or name.endswith(("key", "channel")):
        return KEYS
    return {"encoding": ("u8",), "value": ("1", "GET")}.get(name, ("1", "2"))

"""Splits the server's command line into settings files and flags, in Redis's manner.

argparse cannot: a value may begin with a dash, a flag may share one argument with its
value, and Redis has hundreds of flags that take any number of values. No error quotes a
value, which may be a password.
"""

from __future__ import annotations

import os
import re
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from difflib import get_close_matches

from felixresp.config import SETTINGS
from felixresp.protocol.parser import split_inline
from felixresp.redaction import SECRET_SETTINGS, is_plain_name
from felixresp.server.config_files.redis_settings import (
    SEVERAL_WORDS,
    is_known,
    is_listed,
)
from felixresp.server.config_files.settings_file import STANDARD_INPUT, nearest

_ACTIONS = ("-h", "--help", "-v", "--version", "--demo")
_DIRECTIVES = ("include", "user")
_FLAG = re.compile(r"\s*--([^\s=]*)(=|\s|$)(.*)", re.DOTALL)
# Word processors turn two hyphens into a dash.
_WRONG_DASH = re.compile(r"\s*[-\u2010-\u2015\u2212]+([\w-]+)")
_SHORT_FLAG = re.compile(r"-[a-zA-Z][^:.]*")  # An optional address is not one: -::1.
_TYPO_SIMILARITY = 0.8
_STRAY = (
    "is neither a flag nor its value; a flag begins with two plain hyphens, a value"
    " with spaces needs quotes, and the settings file comes first"
)


@dataclass(slots=True)
class Flag:
    name: str
    position: int  # The first argument is 1.
    values: list[str] = field(default_factory=list)

    def takes(self, word: str) -> bool:
        """Whether the word is its next value."""
        flag = _FLAG.fullmatch(word)
        if self.name in SECRET_SETTINGS and not self.values:
            # An empty shell variable must not make the next flag the password.
            return not (flag and (_is_setting(flag[1].lower()) or word in _ACTIONS))
        dashed = _WRONG_DASH.match(word)
        if flag or (dashed and dashed[1] in SETTINGS):
            return False
        return not self.values or self._takes_another(word)

    def _takes_another(self, word: str) -> bool:
        if word in _ACTIONS or word == STANDARD_INPUT:
            return False
        if self.name in SETTINGS:
            return SETTINGS[self.name].words and not _SHORT_FLAG.fullmatch(word)
        if self.name == "save":
            return word.isdigit()
        return self.name in ("user", *SEVERAL_WORDS) or not _is_setting(self.name)


class CommandLine:
    def __init__(self, arguments: Sequence[str]) -> None:
        self.files: list[str] = []
        self.flags: list[Flag] = []
        self.actions: list[str] = []  # These are not settings: --help, for example.
        self.mistakes: list[str] = []
        self._words = deque(enumerate(arguments, 1))
        if arguments and not arguments[0].lstrip().startswith("-"):
            self.files.append(self._words.popleft()[1])
        while self._words:
            self._read(*self._words.popleft())

    def _read(self, position: int, word: str) -> None:
        if word in _ACTIONS:
            self.actions.append(word)
        elif word == STANDARD_INPUT:
            self.files.append(word)
        elif found := _FLAG.fullmatch(word):
            self._read_flag(Flag(found[1].lower(), position), found[2], found[3])
        else:
            self.mistakes.append(f"argument {position} {_STRAY}")

    def _read_flag(self, flag: Flag, separator: str, rest: str) -> None:
        if separator == "=":
            flag.values.append(rest)
        elif rest:  # A compose file has "--name value" as one argument.
            words = split_inline(os.fsencode(rest))
            if words is None:
                self.mistakes.append(f"argument {flag.position} has unmatched quotes")
                return
            self._words.extendleft((flag.position, os.fsdecode(w)) for w in words[::-1])
        while self._words and flag.takes(self._words[0][1]):
            flag.values.append(self._words.popleft()[1])
        if not _is_setting(flag.name) or not (flag.values or _is_listed(flag.name)):
            self.mistakes.append(self._unknown(flag))
        elif not flag.values and flag.name != "save":
            self.mistakes.append(
                f'--{flag.name} has no value; an empty one is written as "", and one'
                f" that begins with two hyphens as --{flag.name}=VALUE"
            )
        self.flags.append(flag)

    def _unknown(self, flag: Flag) -> str:
        # After a password it may be the rest of one that has a space.
        follows_password = any(
            last.name in (*SECRET_SETTINGS, "store", "user") for last in self.flags[-1:]
        )
        has_password = not flag.values and "pas" in flag.name
        shown = f"--{flag.name}"
        if follows_password or has_password or not is_plain_name(flag.name):
            shown = f"number {flag.position}"
        likely = nearest(flag.name, SETTINGS)
        return f"unrecognized arguments: {shown}; the nearest is --{likely}"


def _is_listed(name: str) -> bool:
    return name in SETTINGS or name in _DIRECTIVES or is_listed(name)


def _is_setting(name: str) -> bool:
    """Most of Redis's are known only by their first word, which a typo of ours may have
    too, as --max-clients."""
    return _is_listed(name) or (
        is_known(name)
        and is_plain_name(name)
        and re.search("[-_]", name) is not None
        and not get_close_matches(name, SETTINGS, cutoff=_TYPO_SIMILARITY)
    )

"""Split the server's command line into settings files and flags, as Redis does.

argparse cannot do this: a value may begin with a dash, a flag may share one argument
with its value, and Redis has hundreds of flags that take any number of values. No error
quotes a value, because it may be a password.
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
_SHORT_FLAG = re.compile(r"-[a-zA-Z][^:.]*")  # Excludes an optional address: -::1.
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

    def takes(self, arg: str) -> bool:
        """Whether the argument is this flag's next value."""
        flag = _FLAG.fullmatch(arg)
        if self.name in SECRET_SETTINGS and not self.values:
            # A password may begin with dashes. But if it is missing, as with an empty
            # shell variable, the next flag must not become the password.
            return not (flag and (_is_setting(flag[1].lower()) or arg in _ACTIONS))
        dashed = _WRONG_DASH.match(arg)
        if flag or (dashed and dashed[1] in SETTINGS):
            return False
        return not self.values or self._takes_another(arg)

    def _takes_another(self, arg: str) -> bool:
        if arg in _ACTIONS or arg == STANDARD_INPUT:
            return False
        if self.name in SETTINGS:
            return SETTINGS[self.name].words and not _SHORT_FLAG.fullmatch(arg)
        if self.name == "save":
            return arg.isdigit()
        return self.name in ("user", *SEVERAL_WORDS) or not _is_setting(self.name)


class CommandLine:
    def __init__(self, arguments: Sequence[str]) -> None:
        self.files: list[str] = []
        self.flags: list[Flag] = []
        self.actions: list[str] = []  # Flags that are not settings, such as --help.
        self.mistakes: list[str] = []
        self._args = deque(enumerate(arguments, 1))
        if arguments and not arguments[0].lstrip().startswith("-"):
            self.files.append(self._args.popleft()[1])
        while self._args:
            self._read(*self._args.popleft())

    def _read(self, position: int, arg: str) -> None:
        if arg in _ACTIONS:
            self.actions.append(arg)
        elif arg == STANDARD_INPUT:
            self.files.append(arg)
        elif match := _FLAG.fullmatch(arg):
            self._read_flag(Flag(match[1].lower(), position), match[2], match[3])
        else:
            self.mistakes.append(f"argument {position} {_STRAY}")

    def _read_flag(self, flag: Flag, separator: str, rest: str) -> None:
        if separator == "=":
            flag.values.append(rest)
        elif rest:  # A compose file has "--name value" as one argument.
            args = split_inline(os.fsencode(rest))
            if args is None:
                self.mistakes.append(f"argument {flag.position} has unmatched quotes")
                return
            self._args.extendleft((flag.position, os.fsdecode(a)) for a in args[::-1])

        while self._args and flag.takes(self._args[0][1]):
            flag.values.append(self._args.popleft()[1])

        if not _is_setting(flag.name) or not (flag.values or _is_listed(flag.name)):
            self.mistakes.append(self._unknown(flag))
        elif not flag.values and flag.name != "save":
            self.mistakes.append(
                f'--{flag.name} has no value; an empty one is written as "", and one'
                f" that begins with two hyphens as --{flag.name}=VALUE"
            )
        self.flags.append(flag)

    def _unknown(self, flag: Flag) -> str:
        # After a password, this may be the rest of an unquoted password with a space.
        follows_password = any(
            last.name in (*SECRET_SETTINGS, "store", "user") for last in self.flags[-1:]
        )
        has_password = not flag.values and "pas" in flag.name
        shown = f"--{flag.name}"
        if follows_password or has_password or not is_plain_name(flag.name):
            shown = f"number {flag.position}"
        suggestion = nearest(flag.name, SETTINGS)
        return f"unrecognized arguments: {shown}; the nearest is --{suggestion}"


def _is_listed(name: str) -> bool:
    return name in SETTINGS or name in _DIRECTIVES or is_listed(name)


def _is_setting(name: str) -> bool:
    """Whether the name is a setting of ours or of Redis. Most Redis settings are known
    only by their prefix, so typos of ours, such as --max-clients, are excluded."""
    return _is_listed(name) or (
        is_known(name)
        and is_plain_name(name)
        and re.search("[-_]", name) is not None
        and not get_close_matches(name, SETTINGS, cutoff=_TYPO_SIMILARITY)
    )

"""Every setting is a flag, a variable of the environment and a line of a settings file.
The flag wins over the variable, and that over the file."""

from __future__ import annotations

import argparse
import os
import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from textwrap import fill
from typing import NoReturn

from felixresp import __version__, build_info
from felixresp.cli.command_line import CommandLine, Flag
from felixresp.cli.subcommands import SUBCOMMANDS
from felixresp.commands.users.user import digest
from felixresp.config import SETTINGS, VARIABLES, InvalidSetting, Settings
from felixresp.log import log_line, open_log
from felixresp.redaction import is_plain_name
from felixresp.server.config_files.settings_file import (
    BadFile,
    BadLine,
    SettingsFile,
    check_no_password,
    nearest,
    translated,
    user_line,
)

_BAD_USAGE = 2
_DESCRIPTION = """\
Durable Redis Streams with leases, retries and dead letters.

commands, each of which has its own --help:
""" + "\n".join(f"  {name:10}  {row.help}" for name, row in SUBCOMMANDS.items())
_EPILOG = """\
FILE has a setting in each line (name value), as in redis.conf; - is standard input.
Every setting is also an environment variable (FELIX_NAME), which wins over the file,
and a flag (--name value), which wins over both. The others, which docs/settings.md
explains in felixresp's sources:

"""
_SHOWN = {
    "bind": "address to listen on",
    "port": "0 picks a free one",
    "dir": "where the data is kept",
    "store": "keeps the data there instead: postgresql://USER@HOST/DATABASE",
    "requirepass": "password that clients must give",
    "aclfile": "users and their rights; in --dir, or a whole path",
    "durability": "always, interval MS or none",
}
_BUILD_VARIABLE = "FELIX_CORE"  # It is for setup.py.
# Kubernetes and Docker set these for a service whose name begins with felix.
_OF_A_SERVICE = re.compile(
    r"FELIX_(\w+_)?(SERVICE_(HOST|PORT(_\w+)?)"
    r"|PORT_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|PORT_START|PORT_END|ADDR))?|ENV_\w+)"
)
_ADDRESS = re.compile(r"(tcp|udp|sctp)://[\w.\[\]:-]+:[0-9]{1,5}")


def read(argv: Sequence[str] | None, environment: Mapping[str, str]) -> Settings | None:
    """The settings, or None for a call of the demo. A wrong call ends the process."""
    given = CommandLine(sys.argv[1:] if argv is None else argv)
    is_demo = bool(given.actions) and settings_parser().parse_args(given.actions).demo
    if given.mistakes:
        _refuse([f"{given.mistakes[0]}; see felixresp --help"])
    if is_demo:
        return None
    settings, mistakes = Settings(), list[str]()
    file, overrides = SettingsFile(settings), _Overrides(settings)
    try:
        _read_files(file, given)
        overrides.apply(given.flags, environment)
        open_log(settings)
    except BadFile as error:
        mistakes = error.mistakes
        first = given.files[0] if given.files else ""
        if first.isalpha() and not os.path.exists(first):
            command = nearest(first, SUBCOMMANDS)
            mistakes = [f"{mistakes[0]}; the nearest command is {command}"]
    except InvalidSetting as error:
        mistakes = [f"{error}; see felixresp --help"]
    except OSError as error:
        reason = f"cannot open the log {settings.logfile}: {error.strerror}"
        mistakes = [f"{reason}; pass another --logfile"]
    for line in (*unknown_variables(environment), *overrides.warnings):
        log_line(line)
    for line in file.notices:
        log_line(line, "info")
    if overrides.without_effect:
        names = ", ".join(overrides.without_effect)
        log_line(f"these flags of Redis have no effect: {names}", "info")
    if mistakes:
        _refuse(mistakes)
    return settings


def _read_files(file: SettingsFile, given: CommandLine) -> None:
    """Raises BadFile."""
    for path in given.files:
        file.read(path)
    for flag in given.flags:
        if flag.name == "include":
            file.include(flag.values[0])


def _refuse(mistakes: Sequence[str]) -> NoReturn:
    for line in mistakes:
        log_line(line, "error")
    sys.exit(_BAD_USAGE)


def unknown_variables(environment: Mapping[str, str]) -> Iterator[str]:
    """A line for each variable that looks like a setting and is none."""
    for name, value in environment.items():
        if (
            name.upper().startswith("FELIX_")
            and name not in VARIABLES
            and name != _BUILD_VARIABLE
            and not _OF_A_SERVICE.fullmatch(name)
            and not _ADDRESS.fullmatch(value)
        ):
            likely = nearest(name.upper(), VARIABLES)
            shown = name if is_plain_name(name) else "a variable FELIX_..."
            yield f"{shown} is no setting and has no effect; the nearest is {likely}"


def settings_parser(*, shows_all: bool = False) -> argparse.ArgumentParser:
    """For --help and completion: its help has what most servers need, or all."""
    parser = argparse.ArgumentParser(
        prog="felixresp",
        description=_DESCRIPTION,
        epilog=_EPILOG + _names_of_others(),
        formatter_class=argparse.RawDescriptionHelpFormatter,
        usage="felixresp [FILE] [--port PORT] [--dir DIR] [--SETTING VALUE ...]\n"
        "       felixresp COMMAND ...",
        allow_abbrev=False,
    )
    version = f"felixresp {__version__}, {build_info.NAME}"
    parser.add_argument("-v", "--version", action="version", version=version)
    parser.add_argument(
        "--demo", action="store_true", help="show the main job in this terminal"
    )
    for name, row in SETTINGS.items():
        shown = "" if shows_all else argparse.SUPPRESS
        if name in _SHOWN:
            shown = f"{_SHOWN[name]} (default {row.default!r})"
        parser.add_argument(
            f"--{name}",
            dest=name,
            nargs="+" if row.words else 1,
            metavar="VALUE",
            help=shown,
        )
    return parser


def _names_of_others() -> str:
    names = ", ".join(name for name in SETTINGS if name not in _SHOWN)
    return fill(names, break_on_hyphens=False)


class _Overrides:
    """Applies the variables and the flags to what the settings file has set."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._password_source = ""
        self.warnings: list[str] = []
        self.without_effect: dict[str, None] = {}  # It keeps their order.

    def apply(self, flags: Sequence[Flag], environment: Mapping[str, str]) -> None:
        """Raises InvalidSetting, naming the flag or the variable."""
        names = {flag.name for flag in flags}
        for variable, name in VARIABLES.items():
            if variable in environment and name not in names:
                text = environment[variable]
                try:
                    check_no_password(name, text)
                    self._set(variable, name, text)
                except (InvalidSetting, BadLine) as error:
                    msg = f"{variable}: {_variable_problem(name, text, error)}"
                    raise InvalidSetting(msg) from None
        # Of two settings for one thing, the later row of the table wins.
        order = {name: row for row, name in enumerate(SETTINGS)}
        for flag in sorted(flags, key=lambda flag: order.get(flag.name, -1)):
            try:
                self._apply_flag(flag)
            except (InvalidSetting, BadLine) as error:
                msg = f"--{flag.name}: {error}"
                raise InvalidSetting(msg) from None
        self._override_default_user()

    def _apply_flag(self, flag: Flag) -> None:
        if flag.name == "user":
            words = " ".join(flag.values).split(" ")
            self._settings.users[words[0]] = user_line(self._settings, words)
        elif flag.name != "include":
            name, value = translated(flag.name, " ".join(flag.values), "flag")
            if name in SETTINGS:
                self._set(f"--{flag.name}", name, value)
            else:
                self.without_effect[f"--{name}"] = None

    def _set(self, source: str, name: str, value: str) -> None:
        if name == "requirepass":
            self._password_source = source
            if self._settings.requirepass and not value:
                self.warnings.append(
                    f"{source} is empty, and removes the password that was set before"
                )
        self._settings.set(name, value)

    def _override_default_user(self) -> None:
        """CONFIG REWRITE leaves a line for the default user, which would otherwise win
        over a password that is given later."""
        users, password = self._settings.users, self._settings.requirepass
        if self._password_source and password and "default" in users:
            rule = b" #" + digest(os.fsencode(password))
            if rule not in users["default"]:
                self.warnings.append(
                    f"{self._password_source} replaces the passwords of `user default`"
                )
            users["default"] += b" resetpass" + rule


def _variable_problem(name: str, text: str, error: ValueError) -> str:
    if _ADDRESS.fullmatch(text):
        return (
            f"{text} is the address of a service that is called felix, which Kubernetes"
            f" puts there; pass --{name}, or set enableServiceLinks: false for the pod"
        )
    return f"{error}; correct the variable or pass --{name}"

"""Look up a password in PostgreSQL's password file.

asyncpg can do that too, but leaves the backslash escapes in the password.
"""

from __future__ import annotations

import re
import stat
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from felixresp.config import MiB

# Host, port, database and user; the password is all the rest.
_LINE = re.compile(r"((?:\\.|[^\\:])*):" * 4 + "(.*)")
_ESCAPE = re.compile(r"\\([\\:])")


class Password(NamedTuple):
    text: str
    origin: str  # Where the password is from, for the message of a failed login.


def look_up(path: Path, logins: Iterable[Sequence[str]]) -> Password:
    """The password for the first of the logins that has one. Each is a host, a port, a
    database and a user."""
    try:
        mode = path.stat().st_mode
        if not stat.S_ISREG(mode):
            return _no_password(path, "is not a plain file")
        if mode & (stat.S_IRWXG | stat.S_IRWXO):
            return _no_password(path, "is ignored until its mode is 0600")
        with path.open(encoding="utf-8-sig", errors="replace") as file:
            lines = file.readlines(MiB)
    except OSError as error:
        return _no_password(path, f"cannot be read: {error.strerror}")

    rows = [
        [_ESCAPE.sub(r"\1", field) for field in found.groups()]
        for line in lines
        if (found := _LINE.fullmatch(line.strip()))
    ]

    for login in logins:
        for *fields, password in rows:
            pairs = zip(fields, login, strict=True)
            if all(field in ("*", wanted) for field, wanted in pairs):
                return Password(password, f"the password is from {path}")
    return _no_password(path, "has no line for this host, port, database and user")


def _no_password(path: Path, why: str) -> Password:
    return Password("", f"no password is given, and {path} {why}")

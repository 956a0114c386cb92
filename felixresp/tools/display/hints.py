"""The commands that tools suggest, ready to be pasted into a shell.

Each names the server and the database that the tool was given, and never a password.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace

from felixresp.client.url import ServerUrl, own_url
from felixresp.diagnosis.remedies import Remedy
from felixresp.text.escaping import shell_quoted
from felixresp.tools.queries.connection import Arg

# The server, and whether it is the one that a command without a URL reaches.
_SERVER: ContextVar[tuple[ServerUrl, bool]] = ContextVar("server")
_LOCAL = ServerUrl.parse(own_url({})), True


@contextmanager
def hints_for(url: ServerUrl, *, is_default: bool = False) -> Iterator[None]:
    """Make the hints within this block name the server at ``url``."""
    token = _SERVER.set((url, is_default))
    try:
        yield
    finally:
        _SERVER.reset(token)


def hint(command: str, *names: Arg, database: int | None = None, **flags: Arg) -> str:
    """Return a felixresp command line. A flag that is True takes no value."""
    url, is_default = _SERVER.get(_LOCAL)
    if database is not None:
        flags["url"] = replace(url, database=database).without_password()
    elif not is_default:
        flags["url"] = url.without_password()
    options = [word for flag in flags.items() for word in _flag_words(*flag)]
    arguments = list(map(_as_bytes, names))
    # Put the names after "--" if one would be read as a flag, or as the server's URL.
    if any(name.startswith(b"-") or b"://" in name for name in arguments):
        return _line("felixresp", *command.split(), *options, "--", *arguments)
    return _line("felixresp", *command.split(), *arguments, *options)


def redis_hint(*command: Arg) -> str:
    """Return the redis-cli command line that sends a command."""
    url, _ = _SERVER.get(_LOCAL)
    return _line(*url.redis_cli(), *command)


def remedy_line(remedy: Remedy) -> str:
    text, command = remedy
    return f"{text}: {redis_hint(*command)}" if command else text


def _flag_words(name: str, value: Arg) -> Iterable[bytes]:
    flag = f"--{name.replace('_', '-')}".encode()
    if isinstance(value, bool):
        return [flag] if value else []
    text = _as_bytes(value)
    return [b"%b=%b" % (flag, text)] if text.startswith(b"-") else [flag, text]


def _line(*words: Arg) -> str:
    return " ".join(shell_quoted(_as_bytes(word)) for word in words)


def _as_bytes(word: Arg) -> bytes:
    return word if isinstance(word, bytes) else os.fsencode(str(word))

"""The ACL rules that the manual prints, and what a server lets their users do."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from functools import lru_cache
from pathlib import Path
from typing import Any, NamedTuple

from redis import Redis

from tests.support.repository import DOCS, ROOT

PASSWORD = "secret"
# What a client library sends by itself, or if its URL says so.
CONNECTING = {"ping", "select", "client|setinfo", "client|setname"}
_LINE = re.compile(r"(?:ACL SETUSER|`user) (\w+) (on [^`]+)")
_GRANT = re.compile(r"(?<![^ (])\+@?[a-z]+(\|[a-z-]+)?(?![^ )])")


class Rule(NamedTuple):
    page: str
    user: str  # Empty in running text.
    words: list[str]

    def create(self, admin: Redis, *more: str) -> None:
        """As the user ``printed``, in place of the one before."""
        words = "reset", "on", f">{PASSWORD}", *self.words, *more
        admin.execute_command("ACL", "SETUSER", "printed", *words)
        admin.acl_log_reset()
        admin.config_resetstat()

    @property
    def commands(self) -> set[str]:
        """Those that it grants by name, apart from CONNECTING."""
        names = {word.strip("()")[1:] for word in self.words if _GRANT.search(word)}
        return {name for name in names if name[0] != "@"} - CONNECTING


def _rules(page: Path) -> Iterator[Rule]:
    for line in page.read_text().replace("\\|", "|").splitlines():
        if match := _LINE.search(line):
            words = [word for word in shlex.split(match[2]) if word[0] != ">"]
            yield Rule(page.stem, match[1], words)
            continue
        row = re.match(r"\| (\w+) \| `", line)
        for span in filter(_GRANT.search, re.findall("`([^`]+)`", line)):
            yield Rule(page.stem, row[1] if row else "", span.split())


_PAGES = [ROOT / "README.md", *sorted(DOCS.rglob("*.md"))]
RULES = [rule for page in _PAGES for rule in _rules(page)]


def printed(page: str, user: str) -> Rule:
    return next(rule for rule in RULES if rule[:2] == (page, user))


def signed_in(url: str) -> str:
    return url.replace("//", f"//printed:{PASSWORD}@")


def denied(admin: Redis) -> set[str]:
    return {entry["object"] for entry in admin.acl_log(128)}


def used(admin: Redis) -> set[str]:
    return {name.removeprefix("cmdstat_") for name in admin.info("commandstats")}


@lru_cache(maxsize=1)
def _commands(admin: Redis) -> list[Any]:
    """The rows of COMMAND, with subcommands in place of their containers."""
    with admin.pipeline(transaction=False) as pipe:
        pipe.response_callbacks = {}
        (rows,) = pipe.execute_command("COMMAND").execute()
    return [one for row in rows for one in row[9] or [row]]


def allowed(admin: Redis, key: str, group: str = "workers") -> set[str]:
    """Every command of the server that the user may run, on this key if on any."""
    rows = _commands(admin)
    with admin.pipeline(transaction=False) as pipe:
        pipe.response_callbacks = {}
        for name, arity, _, first, last, *_ in rows:
            words = name.split("|")
            words += [key] * (abs(arity) - len(words))
            if 0 < first == last < len(words) - 1:
                words[first + 1] = group
            if name in ("xread", "xreadgroup"):
                words[-3:] = "STREAMS", key, "0"
            pipe.execute_command("ACL", "DRYRUN", "printed", *words)
        replies = pipe.execute()
    names = {row[0] for row, reply in zip(rows, replies, strict=True) if reply == "OK"}
    return (
        names - CONNECTING - {"auth", "hello", "quit", "reset"}
    )  # Nobody lacks these.

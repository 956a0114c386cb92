"""The ACL rules that the manual prints, and what a server lets their users do."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import lru_cache
from pathlib import Path
from typing import Any, NamedTuple

from redis import Redis

from tests.docs.support.commands import split
from tests.docs.support.pages import Page
from tests.support.repository import DOCS, ROOT
from tests.support.server_process import HOST

GUIDE = Page("operate/acl.md")
PASSWORD = "secret"
# What a client library sends by itself, or if its URL says so.
CONNECTING = {"ping", "select", "client|setinfo", "client|setname"}
_USER = re.compile(r"(?:ACL SETUSER|`user) ([\w-]+) (on (?:\\\n|[^`\n])+)")
_GRANT = re.compile(r"(?<![^ (])\+@?[a-z]+(\|[a-z-]+)?(?![^ )])")


class Rule(NamedTuple):
    page: str
    user: str  # Empty in running text.
    words: list[str]

    def create(
        self, admin: Redis, *more: str, name: str = "printed", password: str = PASSWORD
    ) -> None:
        """In place of an earlier user of that name."""
        words = "reset", "on", f">{password}", *self.words, *more
        admin.execute_command("ACL", "SETUSER", name, *words)
        admin.acl_log_reset()
        admin.config_resetstat()

    def for_queues(self, *queues: str) -> Rule:
        """Repeated for each of them in place of ``mail``, as the manual says."""
        words = [word.replace("mail", one) for one in queues for word in self.words]
        return self._replace(words=words)

    @property
    def commands(self) -> set[str]:
        """Those that it grants by name, apart from CONNECTING."""
        names = {word.strip("()")[1:] for word in self.words if _GRANT.search(word)}
        return {name for name in names if name[0] != "@"} - CONNECTING


def _rules(page: Path) -> Iterator[Rule]:
    """Whole users, and the rules in running text."""
    text = page.read_text().replace("\\|", "|")
    for user, rules in _USER.findall(text):
        (words,) = split(rules)
        yield Rule(page.stem, user, [word for word in words if word[0] != ">"])
    for span in re.findall("`([^`\n]+)`", text):
        if _GRANT.search(span) and not _USER.search(f"`{span}"):
            yield Rule(page.stem, "", span.split())


_PAGES = [ROOT / "README.md", *sorted(DOCS.rglob("*.md"))]
RULES = [rule for page in _PAGES for rule in _rules(page)]


def printed(user: str) -> Rule:
    """A user of operate/acl.md."""
    (rule,) = (rule for rule in RULES if rule[:2] == ("acl", user))
    return rule


def extended(heading: str) -> Rule:
    """A user with the rules that the commands under this heading add to it."""
    commands = split(*GUIDE.blocks("sh", heading))
    (user,) = {words[3] for words in commands}
    more = [word for words in commands for word in words[4:]]
    return Rule(heading, user, printed(user).words + more)


def celery_user(*queues: str, database: int = 0) -> Rule:
    """Celery's user with further queues and the broker's database, as the page says."""
    rule = printed("celery")
    _, (_, _, _, _, *for_a_queue) = split(*GUIDE.blocks("sh", "Celery"))
    words = [word.replace("&/0.", f"&/{database}.") for word in rule.words]
    more = rule._replace(words=for_a_queue).for_queues(*queues)
    return rule._replace(words=words + more.words)


def signed_in(url: str) -> str:
    return url.replace("//", f"//printed:{PASSWORD}@")


def turn_default_off(port: int) -> Redis:
    """Make every client sign in, and return the client of a new administrator."""
    with Redis(HOST, port) as default:
        everything = "on", f">{PASSWORD}", "~*", "&*", "+@all"
        default.execute_command("ACL", "SETUSER", "admin", *everything)
        default.execute_command("ACL", "SETUSER", "default", "off")
    login = {"username": "admin", "password": PASSWORD}
    return Redis(HOST, port, protocol=3, decode_responses=True, **login)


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
    everybody = {"auth", "hello", "quit", "reset"}
    return names - CONNECTING - everybody

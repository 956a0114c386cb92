"""What COMMAND tells of every command that Redis has too, held against real servers.

test_table.py compares arity, flags, positions and categories; here are COMMAND DOCS,
GETKEYS and LIST. Summaries and arguments are felixresp's own.
"""

from __future__ import annotations

import pytest

from conformance import script, servers, wire
from felixresp import __version__
from felixresp.commands.command import Command
from felixresp.commands.context import Block, Outcome
from felixresp.commands.row import Flags
from felixresp.protocol.encoder import encode
from tests.commands.driver import Driver
from tests.commands.real_servers import authority, real_servers  # noqa: F401
from tests.commands.test_table import OWN_CATEGORIES, every_command, known_to

pytestmark = pytest.mark.slow(everywhere=True)

# where plain words would not do
LINES = {
    "eval": b"x 2 a b c",
    "evalsha": b"x 2 a b c",
    "eval_ro": b"x 2 a b c",
    "evalsha_ro": b"x 2 a b c",
    "xread": b"COUNT 1 STREAMS a b 0 0",
    "xreadgroup": b"GROUP g c COUNT 1 STREAMS a b > >",
}


def ask(target: servers.Target, *words: bytes) -> wire.Reply:
    with wire.Connection(target.host, target.port) as connection:
        return connection.call(b"COMMAND", *words)


def number(version: str) -> tuple[int, ...]:
    return tuple(map(int, version.split(".")))


def after(field: str, words: list[str]) -> str | None:
    return words[words.index(field) + 1] if field in words else None


def request(command: Command) -> list[bytes]:
    """A request that the command's arity lets through."""
    name = command.name.decode()
    words = command.name.split(b"|")
    if name in LINES:
        return words + LINES[name].split()
    wanted = command.arity if command.arity > 0 else 2 - command.arity
    return words + [b"w%d" % at for at in range(len(words), wanted)]


def test_documentation_is_as_on_real_servers(
    driver: Driver,
    authority: servers.Target,  # noqa: F811
) -> None:
    with wire.Connection(authority.host, authority.port) as connection:
        for command in every_command():
            docs = connection.call(b"COMMAND", b"DOCS", command.name).parts
            _, ours = driver.show([b"COMMAND", b"DOCS", command.name])
            if not docs:  # felixresp's own, or newer than that server
                since = number(ours[ours.index("since") + 1])
                is_newer = since > number(authority.version)
                assert since <= number(__version__) or is_newer, command.name
                continue
            theirs = [part.text.decode() for part in docs[1].parts or ()]
            for field in ("since", "group", "deprecated_since", "replaced_by"):
                assert after(field, ours) == after(field, theirs), command.name


def test_keys_are_found_as_on_real_servers(
    driver: Driver,
    authority: servers.Target,  # noqa: F811
) -> None:
    """The ACL checks these keys. The cases add requests whose keys move."""
    commands = [command for command, _ in known_to(authority)]
    movable = {c.name for c in commands if Flags.MOVABLEKEYS in c.flags}
    written = {
        tuple(word.encode() for word in step.words)
        for case in script.load()
        for step in case.steps
        if step.action is script.Action.COMMAND and not (step.error or step.own_error)
    }
    moving = sorted(words for words in written if words[0].lower() in movable)
    with wire.Connection(authority.host, authority.port) as connection:
        for words in [*map(request, commands), *moving]:
            keys = driver.run([b"COMMAND", b"GETKEYS", *words])
            assert not isinstance(keys, Block | Outcome)
            theirs = connection.call(b"COMMAND", b"GETKEYS", *words)
            assert encode(keys, 2) == theirs.raw, words


def test_a_category_lists_the_same_commands(
    driver: Driver,
    authority: servers.Target,  # noqa: F811
) -> None:
    target = authority
    names = {command.name for command in every_command()}
    categories = {name for c in every_command() for name in c.categories}
    every = b"LIST", b"FILTERBY", b"PATTERN", b"*"
    shared = names & {part.text for part in ask(target, *every).parts or ()}

    for category in categories - OWN_CATEGORIES:
        words = b"LIST", b"FILTERBY", b"ACLCAT", category.encode()
        ours = {name.encode() for name in driver.show([b"COMMAND", *words])}
        theirs = {part.text for part in ask(target, *words).parts or ()}
        assert ours & shared == theirs & names, category

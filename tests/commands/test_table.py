"""The table's facts, held against COMMAND INFO of real servers."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import pytest

from conformance import servers, wire
from felixresp.commands.command import Command, find
from felixresp.commands.error_texts import CommandError
from felixresp.commands.operations.introspection import describe
from felixresp.commands.table import COMMANDS
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Entries, Error
from tests.commands.driver import Driver
from tests.commands.real_servers import authority, real_servers  # noqa: F401

OWN_CATEGORIES = {"consume", "manage"}
# What 7.0 has otherwise; the later one is built.
NEWER = {
    "blmove",
    "blpop",
    "brpop",
    "brpoplpush",
    "bzpopmax",
    "bzpopmin",
    "cluster|info",
    "cluster|keyslot",
    "cluster|links",
    "cluster|myid",
    "cluster|nodes",
    "cluster|replicas",
    "cluster|shards",
    "cluster|slaves",
    "cluster|slots",
    "command|getkeys",
    "command|getkeysandflags",
    "psubscribe",
    "ssubscribe",
    "subscribe",
    "wait",
    "zrank",
    "zrevrank",
}


def every_command() -> Iterator[Command]:
    for command in COMMANDS.values():
        yield command
        yield from command.subcommands.values()


def known_to(target: servers.Target) -> Iterator[tuple[Command, Sequence[wire.Reply]]]:
    """The commands that the server has too, each with its ten facts there."""
    commands = list(every_command())
    with wire.Connection(target.host, target.port) as connection:
        reply = connection.call(b"COMMAND", b"INFO", *(c.name for c in commands))
    assert reply.parts is not None
    for command, facts in zip(commands, reply.parts, strict=True):
        if facts.parts:
            yield command, facts.parts


def words(reply: wire.Reply) -> set[str]:
    assert reply.parts is not None
    return {part.text.decode() for part in reply.parts}


def test_a_command_has_the_facts_that_real_servers_give(
    real_servers: Sequence[servers.Target],  # noqa: F811
) -> None:
    for target in real_servers:
        for command, facts in known_to(target):
            name = command.name.decode()
            if target.version.startswith(servers.OLDER) and name in NEWER:
                continue
            flags = {str(f.name).lower() for f in command.flags} - {"immediate"}
            positions = list(command.keys.positions) if command.keys else [0, 0, 0]
            categories = {word.removeprefix("@") for word in words(facts[6])}
            assert int(facts[1].text) == command.arity, name
            assert words(facts[2]) == flags, name
            assert [int(part.text) for part in facts[3:6]] == positions, name
            assert categories == set(command.categories) - OWN_CATEGORIES, name


def test_a_command_has_the_tips_and_key_specs_of_the_authority(
    authority: servers.Target,  # noqa: F811
    driver: Driver,
) -> None:
    for command, facts in known_to(authority):
        tips = [part.text for part in facts[7].parts or ()]
        answer = driver.run([b"COMMAND", b"INFO", command.name])
        assert tips == command.row.tips.encode().split(), command.name
        assert isinstance(answer, Entries)
        assert facts[8].raw in encode(answer, 2), command.name


@pytest.mark.parametrize(
    "line",
    [
        "SET a b",
        "SET a GET",
        "SET a b EX 5 get",
        "SET a b ifeq x",
        "SET a b IFDNE x GET",
        "SET a IFEQ",
        "DELEX a",
        "DELEX a IFEQ x",
        "DELEX a x IFDNE",
        "BITFIELD a",
        "BITFIELD a GET u8 0",
        "BITFIELD a GET u8",
        "BITFIELD a GET GET 0 OVERFLOW",
        "BITFIELD a OVERFLOW WRAP get u8 0",
        "BITFIELD a GET u8 0 SET u8 0 1",
        "COPY a b",
        "GETEX a",
    ],
)
def test_options_decide_what_is_done_with_a_key(
    line: str,
    authority: servers.Target,  # noqa: F811
) -> None:
    request = line.encode().split()
    with wire.Connection(authority.host, authority.port) as connection:
        reply = connection.call(b"COMMAND", b"GETKEYSANDFLAGS", *request)
    keys = COMMANDS[request[0].lower()].keys

    uses = keys.uses_in(request)

    assert reply.parts is not None
    theirs = [words(key.parts[1]) for key in reply.parts if key.parts]
    assert theirs == [set(use.split()) for use in uses]


def test_every_command_is_documented() -> None:
    for command in every_command():
        assert command.row.summary.encode() in encode(describe(command), 2)


@pytest.mark.parametrize("name", [c.name for c in COMMANDS.values() if c.subcommands])
def test_help_lists_every_subcommand_and_ends_with_itself(
    driver: Driver, name: bytes
) -> None:
    title, *lines = driver.show(f"{name.decode()} HELP")

    assert title.startswith(f"{name.decode().upper()} <subcommand>")
    listed = {line.split()[0].lower().encode() for line in lines[::2]}
    assert listed == COMMANDS[name].subcommands.keys()
    summary = "    Lists the subcommands."
    if name in (b"xgroup", b"xinfo"):
        summary += " To see what is stuck and what to do, send XDOCTOR [key [group]]."
    assert lines[-2:] == ["HELP", summary]


def test_help_shows_a_subcommands_grammar_and_summary(driver: Driver) -> None:
    assert driver.show("XCRON HELP")[1:3] == [
        "DEL key name",
        "    Deletes a cron schedule.",
    ]


def test_a_row_shows_the_grammar_of_its_command() -> None:
    for command in COMMANDS.values():
        if not command.subcommands and command.arity != 1:
            assert command.row.grammar or command.name in (b"quit", b"slaveof")


@pytest.mark.parametrize("request_", [[b"FOO", b"x"], [b"xgroup", b"foo"], [b"GET"]])
def test_what_is_no_command_is_not_found(request_: list[bytes]) -> None:
    assert find(COMMANDS, [b"XGroup", b"Seek", b"s", b"g", b"0"]).name == b"xgroup|seek"
    with pytest.raises(CommandError):
        find(COMMANDS, request_)


@pytest.mark.parametrize(
    "name", [n for n, c in COMMANDS.items() if c.subcommands and n != b"command"]
)
def test_a_container_alone_does_nothing(driver: Driver, name: bytes) -> None:
    answer = COMMANDS[name].run(driver.context(), [name])

    assert isinstance(answer, Error)

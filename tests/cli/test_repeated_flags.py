"""A repeated flag neither widens a selection nor chooses another server."""

from __future__ import annotations

import argparse

import pytest

from felixresp.cli.failures import Parser
from felixresp.cli.subcommands import SUBCOMMANDS

REFUSAL = "it takes one value, so give it only once"
# These flags choose neither jobs nor a server. All flags of the worker count too.
LAST_WINS = {
    "--count",
    "--every",
    "--jobs",
    "--listen",
    "--port",
    "--public-url",
    "--sort",
    "--timeout",
}
COLLECTED = {
    "felixresp copy --match",
    "felixresp jobs enqueue --field",
    "felixresp web --url",
    "felixresp worker --queues",
}
VALUES = {
    "--for": ("1h", "2h"),
    "--max-memory": ("1gb", "2gb"),
    "--since": ("1h", "2h"),
    "--until": ("1h", "2h"),
}


def flags_with_values(parser):
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for nested in action.choices.values():
                yield from flags_with_values(nested)
        elif action.option_strings and action.nargs != 0:
            yield parser, action


def repeated(parser, action, capsys):
    """Give the flag two values, and say what the parser makes of them."""
    flag = action.option_strings[-1]
    first, second, *_ = action.choices or VALUES.get(flag, ("1", "2"))
    for other in parser._actions:
        other.required = False

    def parsed(*words):
        return getattr(parser.parse_args(words), action.dest)

    alone = parsed(flag, second)
    try:
        both = parsed(flag, first, f"{flag}={second}")
    except SystemExit:
        return capsys.readouterr().err.partition(f"argument {flag}: ")[2].strip()
    return "last wins" if both == alone else "collected"


def test_every_flag_of_every_command_refuses_a_second_value(capsys):
    found, expected = {}, {}
    for command in SUBCOMMANDS.values():
        for parser, action in flags_with_values(command.load().parser()):
            flag = action.option_strings[-1]
            name = f"{parser.prog} {flag}"
            found[name] = repeated(parser, action, capsys)
            if name in COLLECTED:
                expected[name] = "collected"
            elif flag in LAST_WINS or parser.prog == "felixresp worker":
                expected[name] = "last wins"
            else:
                expected[name] = REFUSAL

    assert found == expected
    assert found["felixresp jobs cancel --text"] == REFUSAL


@pytest.fixture
def parser():
    result = Parser()
    result.add_argument("--state", default="retrying")
    return result


def test_a_first_value_that_equals_the_default_counts(parser):
    with pytest.raises(SystemExit, match="2"):
        parser.parse_intermixed_args(["--state", "retrying", "--state", "waiting"])


def test_the_same_value_may_be_repeated(parser):
    assert parser.parse_args(["--state", "dead", "--state", "dead"]).state == "dead"


def test_a_second_url_is_refused_without_showing_a_password(capsys):
    urls = "--url", "unix://:secret@/none", "--url", "unix://:hidden@/none"

    with pytest.raises(SystemExit, match="2"):
        SUBCOMMANDS["jobs"].load().run(["cancel", "mail", "--all", "--yes", *urls])

    assert capsys.readouterr().err.endswith(f"argument --url: {REFUSAL}\n")

"""``felixresp completion``: a script by which a shell completes all commands and flags.

The library shtab writes it, from the same parsers that read the command line.
"""

from __future__ import annotations

import sys
from argparse import ArgumentParser, RawDescriptionHelpFormatter
from collections.abc import Sequence

from felixresp.cli.failures import Parser
from felixresp.cli.flags import settings_parser
from felixresp.cli.subcommands import SUBCOMMANDS

_SHELLS = ("bash", "zsh", "fish")
_DESCRIPTION = (
    "Prints a script that makes a shell complete felixresp's commands and flags."
)
_PLACES = """
Put it where your shell looks for such scripts, and open a new one:
  felixresp completion bash > ~/.local/share/bash-completion/completions/felixresp
  felixresp completion zsh > ~/.zfunc/_felixresp       a directory of your fpath
  felixresp completion fish > ~/.config/fish/completions/felixresp.fish
"""
_NO_LIBRARY = "felixresp: this needs shtab: pip install 'felixresp[tools]'"


def parser() -> ArgumentParser:
    made = Parser(
        prog="felixresp completion",
        description=_DESCRIPTION,
        epilog=_PLACES,
        formatter_class=RawDescriptionHelpFormatter,
    )
    made.add_argument("shell", choices=_SHELLS)
    return made


def run(words: Sequence[str]) -> int:
    """The exit status."""
    given = parser().parse_args(words)
    try:
        import shtab  # noqa: PLC0415  # Only this needs it.
    except ImportError:
        print(_NO_LIBRARY, file=sys.stderr)
        return 1
    print(shtab.complete(whole_parser(), given.shell))
    return 0


def whole_parser() -> ArgumentParser:
    """Of the whole command line. Each call has another one, which only knows its own
    command, so that it loads little."""
    whole = settings_parser(shows_all=True)
    commands = whole.add_subparsers()
    for name, command in SUBCOMMANDS.items():
        parents = [command.load().parser()]
        commands.add_parser(name, parents=parents, add_help=False, help=command.help)
    return whole

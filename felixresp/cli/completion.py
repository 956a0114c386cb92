"""``felixresp completion``: print a shell completion script.

The shtab library generates the script from the commands' own argument parsers.
"""

from __future__ import annotations

import sys
from argparse import ArgumentParser, RawDescriptionHelpFormatter
from collections.abc import Sequence

from felixresp.cli.failures import Parser
from felixresp.cli.flags import settings_parser
from felixresp.cli.subcommands import SUBCOMMANDS
from felixresp.system.extras import install_hint

_SHELLS = ("bash", "zsh", "fish")
_DESCRIPTION = "Print a tab completion script for felixresp's commands and flags."
_EPILOG = """
Save the script where your shell looks for completions, then open a new shell:
  felixresp completion bash > ~/.local/share/bash-completion/completions/felixresp
  felixresp completion zsh > ~/.zfunc/_felixresp       any directory in your fpath
  felixresp completion fish > ~/.config/fish/completions/felixresp.fish
"""


def parser() -> ArgumentParser:
    result = Parser(
        prog="felixresp completion",
        description=_DESCRIPTION,
        epilog=_EPILOG,
        formatter_class=RawDescriptionHelpFormatter,
    )
    result.add_argument("shell", choices=_SHELLS, help="the shell to complete for")
    return result


def run(argv: Sequence[str]) -> int:
    args = parser().parse_args(argv)
    try:
        import shtab  # noqa: PLC0415  # An optional dependency.
    except ImportError:
        print(f"felixresp: this needs shtab: {install_hint('tools')}", file=sys.stderr)
        return 1
    print(shtab.complete(whole_parser(), args.shell))
    return 0


def whole_parser() -> ArgumentParser:
    """Build one parser for the server and all commands. Only completion needs it: a
    normal run imports just the one command's parser."""
    whole = settings_parser(shows_all=True)
    commands = whole.add_subparsers()
    for name, command in SUBCOMMANDS.items():
        parents = [command.load().parser()]
        commands.add_parser(name, parents=parents, add_help=False, help=command.help)
    return whole

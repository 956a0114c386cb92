"""The server's URL on a command line: positional, or as ``--url``."""

from __future__ import annotations

from argparse import ArgumentParser

from felixresp.client.url import FORMS


def add_server_argument(parser: ArgumentParser, description: str) -> None:
    """Add both forms; read the value as ``args.url or args.server``."""
    either = parser.add_mutually_exclusive_group()
    either.add_argument("--url", help=f"{description}. URL is {FORMS}")
    either.add_argument(
        "server", nargs="?", help="the server's URL, as an alternative to --url"
    )

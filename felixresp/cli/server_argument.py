"""How every subcommand takes its server: a URL as an argument or as ``--url``, else
FELIXRESP_URL, else the local server."""

from __future__ import annotations

import re
import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Mapping, Sequence
from itertools import pairwise

from felixresp.argument_types import non_blank
from felixresp.cli.failures import warn
from felixresp.client.url import FORMS, own_url

URL_VARIABLE = "FELIXRESP_URL"
DEFAULT = f"default: {URL_VARIABLE}, or else the local server"
_SERVER_URL = re.compile(r"\s*(rediss?|unix)://", re.IGNORECASE)


def add_server_argument(parser: ArgumentParser, description: str) -> None:
    """Add both forms; read the value with server_url()."""
    either = parser.add_mutually_exclusive_group()
    either.add_argument(
        "--url", type=non_blank, help=f"{description} ({DEFAULT}). URL is {FORMS}"
    )
    either.add_argument(
        "server",
        nargs="?",
        type=non_blank,
        help="the server's URL, as an alternative to --url",
    )


def is_server_url(text: str) -> bool:
    return _SERVER_URL.match(text) is not None


def server_url(args: Namespace, environment: Mapping[str, str]) -> str:
    given: str | None = args.url or getattr(args, "server", None)
    return given or url_in_environment(environment) or own_url(environment)


def url_in_environment(environment: Mapping[str, str]) -> str | None:
    """Return FELIXRESP_URL if it is set. Exit if it is empty, since it was then meant
    to name another server than the local one."""
    url = environment.get(URL_VARIABLE)
    if url is not None and not url.strip():
        warn(f"{URL_VARIABLE} is empty: set it, or unset it to use the local server")
        sys.exit(2)
    return url


def parse_with_server(parser: ArgumentParser, argv: Sequence[str]) -> Namespace:
    """Parse the arguments, taking the first one that has a URL's scheme as the server.

    This is for commands whose own arguments are optional. If ``--url`` is given, or
    after ``--``, such an argument is an ordinary name.
    """
    args = list(argv)
    if not any(arg.partition("=")[0] == "--url" for arg in args):
        for at, arg in enumerate(args[: args.index("--")] if "--" in args else args):
            if is_server_url(arg) and not (at and _takes_value(parser, args[at - 1])):
                args[at] = f"--url={arg}"
                break

    parsed: Namespace
    if "--" in args and not _has_names(parser, args[: args.index("--")]):
        # parse_intermixed_args() would drop this "--".
        parsed = parser.parse_args(args)
    else:
        parsed = parser.parse_intermixed_args(args)
    return parsed


def _has_names(parser: ArgumentParser, args: Sequence[str]) -> bool:
    """Whether an argument is neither a flag nor its value."""
    return any(
        not arg.startswith("-") and not _takes_value(parser, before)
        for before, arg in pairwise(["", *args])
    )


def _takes_value(parser: ArgumentParser, arg: str) -> bool:
    """Whether ``arg`` is a flag that takes a value."""
    is_flag = arg.startswith("--") and "=" not in arg
    return is_flag and parser.get_default(arg[2:].replace("-", "_")) is not False

"""``felixresp web``: the command line of the web dashboard."""

from __future__ import annotations

import argparse
import os
import re
from collections.abc import Sequence
from importlib.util import find_spec
from ipaddress import ip_address

from felixresp.argument_types import LAST_WINS, non_blank
from felixresp.cli.failures import Parser, fail
from felixresp.cli.server_argument import DEFAULT, is_server_url, url_in_environment
from felixresp.cli.temporary_server import DidNotStart
from felixresp.cli.web_demo.running import running_shop
from felixresp.client.url import own_url
from felixresp.redaction import may_hold_password
from felixresp.system.extras import install_hint
from felixresp.system.support import require_posix

_DESCRIPTION = """\
Serve the web dashboard for a running felixresp: queues, workers, dead letters,
and /metrics for Prometheus. People sign in as users of that server.
See docs/operate/dashboard.md."""
_EXAMPLES = """\
examples:
  felixresp web
  felixresp web --demo
  felixresp web rediss://10.0.0.5:6379 --public-url https://ops.example/queues
"""
_PACKAGES = ("aiohttp", "jinja2", "prometheus_client", "redis")


def run(argv: Sequence[str]) -> int:
    args = parser().parse_args(argv)
    if not all(map(find_spec, _PACKAGES + (("pydantic",) if args.demo else ()))):
        hint = install_hint("tasks,web" if args.demo else "web")
        return fail(f"the dashboard needs more packages: {hint}")
    if may_hold_password(args.listen):
        return fail("--listen takes an address, such as 127.0.0.1")

    for url in args.url:
        if not is_server_url(url):
            args.public_url = url
        elif args.server:
            parser().error("name the server only once")
        else:
            args.server = url

    if not args.demo:
        return _serve(args.server or _default_server(), args)

    if args.server:
        parser().error("--demo starts a server of its own: leave out the URL")
    require_posix("the demo")
    try:
        with running_shop() as server:
            print(f"a shop runs on {server}; Ctrl-C deletes its data", flush=True)
            return _serve(server, args)
    except DidNotStart as error:
        return fail(error)


def _serve(server: str, args: argparse.Namespace) -> int:
    from felixresp.tools.web import serving  # noqa: PLC0415  # Optional dependencies.

    try:
        serving.run(
            server,
            (args.listen, args.port),
            args.public_url,
            args.metrics_match or "",
            requires_sign_in=requires_sign_in(args),
            hides_arguments=args.hide_arguments,
        )
    except ValueError as error:
        return fail(str(error))
    except BrokenPipeError:  # Of standard output, not of the listening socket.
        raise
    except OSError as error:
        address = f"{args.listen}:{args.port}"
        # asyncio repeats the address, and in newer Pythons adds the error's number.
        reason = re.sub(r"^.*: (\[errno \d+\] )?", "", str(error.strerror))
        return fail(f"cannot listen on {address}: {reason}")
    return 0


def requires_sign_in(args: argparse.Namespace) -> bool:
    """Whether visitors must sign in even if the server has no password."""
    is_exposed = bool(args.public_url) or not _is_loopback(args.listen)
    return args.require_sign_in or (is_exposed and not args.allow_anonymous)


def _is_loopback(listen: str) -> bool:
    try:
        return ip_address(listen).is_loopback
    except ValueError:
        return listen == "localhost"  # Any other name may resolve to any address.


def _default_server() -> str:
    """Return the default server's URL, without any password.

    FELIXRESP_URL may hold a password for the other tools, but the dashboard's users
    sign in themselves.
    """
    url = url_in_environment(os.environ) or own_url(os.environ)
    url = re.sub(r"(?<=://)([^:/@]*):[^/?#]*@", r"\1@", url, count=1)
    return re.sub(r"(?<=[?&])password=[^&]*&?", "", url)


def parser() -> argparse.ArgumentParser:
    command = Parser(
        prog="felixresp web",
        description=_DESCRIPTION,
        epilog=_EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    command.add_argument(
        "server",
        nargs="?",
        type=non_blank,
        help="server URL: redis://HOST:PORT/DATABASE, rediss://... or unix://PATH"
        f" ({DEFAULT})",
    )
    command.add_argument(
        "--url",
        action="append",
        type=non_blank,
        default=[],
        help="the server's URL; one that begins with http is the same as --public-url",
    )
    command.add_argument(
        "--demo",
        action="store_true",
        help="show a small shop's jobs on a temporary server, which ends with Ctrl-C",
    )
    command.add_argument(
        "--listen",
        action=LAST_WINS,
        type=non_blank,
        default="127.0.0.1",
        metavar="ADDRESS",
        help="address to listen on; * is all IPv4 and IPv6 addresses"
        " (default: 127.0.0.1, local browsers only)",
    )
    _add_sign_in_flags(command)
    command.add_argument(
        "--hide-arguments",
        action="store_true",
        help="show and search no arguments, results or other contents of jobs; errors"
        " are still shown",
    )
    command.add_argument(
        "--port",
        action=LAST_WINS,
        type=int,
        default=8379,
        help="port to listen on (default: 8379)",
    )
    command.add_argument(
        "--public-url",
        action=LAST_WINS,
        type=non_blank,
        metavar="URL",
        help="the URL that browsers use for the dashboard; needed behind a reverse"
        " proxy or with a host name",
    )
    command.add_argument(
        "--metrics-match",
        type=non_blank,
        metavar="PATTERN",
        help="always export per-queue metrics for the queues that match this glob,"
        " such as 'mail*'",
    )
    return command


def _add_sign_in_flags(command: argparse.ArgumentParser) -> None:
    access = command.add_mutually_exclusive_group()
    access.add_argument(
        "--require-sign-in",
        action="store_true",
        help="show nothing without a sign-in, even if the server has no password"
        " (the default with --public-url, or with --listen beyond loopback)",
    )
    access.add_argument(
        "--allow-anonymous",
        action="store_true",
        help="while the server has no password, give every visitor full access, even"
        " with --public-url or with --listen beyond loopback",
    )

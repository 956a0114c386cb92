"""``python -m conformance.fuzz``: random commands on felixresp and on a real server.

Groups are of mode redis, so every reply must be the same. A difference is printed as
a case: put it into conformance/cases and play it with ``python -m conformance``.
Random bytes are ``python -m tests.protocol.fuzz``.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from functools import partial
from itertools import count
from random import randrange

from .. import servers
from ..servers import ServerDidNotStart
from .search import SCHEDULING_FLAGS, Found, Search

PROTOCOLS = {"2": (2,), "3": (3,), "both": (2, 3)}


def search(commands: int, seed: int, protocol: int, using: Search) -> bool:
    """Sequences from ``seed`` on; True where every reply was the same."""
    replies = 0
    for each in count(seed):
        found = using.run(each, protocol)
        if isinstance(found, Found):
            print(found)
            return False
        replies += found
        if replies >= commands:
            break
    print(f"RESP{protocol}: {replies} replies, no difference (seeds {seed} to {each})")
    return True


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m conformance.fuzz", description=__doc__
    )
    parser.add_argument("--commands", type=int, default=100_000, help="per protocol")
    parser.add_argument("--seed", type=int, default=randrange(10**9))
    parser.add_argument("--resp", choices=PROTOCOLS, default="both")
    parser.add_argument(
        "--scheduling", action="store_true", help="with settings that must not show"
    )
    options = parser.parse_args(argv)
    authority = servers.authority()
    if authority is None:
        parser.error(servers.MISSING)
    flags = SCHEDULING_FLAGS if options.scheduling else ()
    felixresp = partial(servers.felixresp, "redis", flags=flags)
    try:
        with (
            servers.redis(authority) as reference,
            Search(felixresp, reference) as using,
        ):
            same = [
                search(options.commands, options.seed, protocol, using)
                for protocol in PROTOCOLS[options.resp]
            ]
    except ServerDidNotStart as error:
        print(error, file=sys.stderr)
        return 2
    return 0 if all(same) else 1


if __name__ == "__main__":
    sys.exit(main())

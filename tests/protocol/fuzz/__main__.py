"""``python -m tests.protocol.fuzz``: random bytes, cut at random places.

However they are cut, the parser gives the same requests and a server the same replies.
Random commands, compared with a real server, are ``python -m conformance.fuzz``.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from random import Random, randrange

from .inputs import cuts, make
from .parsing import Answers, check_requests

SHOWN_INPUTS = 100_000


def search(inputs: int, seed: int) -> None:
    """Raises AssertionError, or whatever an input raises."""
    answers = Answers()
    for number in range(inputs):
        chance = Random(f"{seed} {number}")
        data = make(chance)
        pieces = cuts(data, chance)
        try:
            check_requests(data, pieces)
            answers.check(data, pieces)
        except BaseException:
            print(f"seed {seed}, input {number}: {pieces}")
            raise
        if (number + 1) % SHOWN_INPUTS == 0:
            print(f"{number + 1} inputs", flush=True)
            answers.close()  # its store keeps everything
            answers = Answers()
    answers.close()


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.protocol.fuzz", description=__doc__
    )
    parser.add_argument("--inputs", type=int, default=1_000_000)
    parser.add_argument("--seed", type=int, default=randrange(10**9))
    options = parser.parse_args(argv)
    search(options.inputs, options.seed)
    print(f"{options.inputs} inputs, no difference (seed {options.seed})")
    return 0


if __name__ == "__main__":
    sys.exit(main())

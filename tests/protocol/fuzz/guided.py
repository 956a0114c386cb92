"""``python -m tests.protocol.fuzz.guided -runs=1000000``: coverage-guided fuzzing.

Needs atheris (pip install atheris), whose options these are; a tool of this command
alone.
"""

from __future__ import annotations

import sys
from random import Random

import atheris

from .inputs import cuts

with atheris.instrument_imports(include=["felixresp.protocol"]):
    from .parsing import check_requests


def check(data: bytes) -> None:
    """The first byte says where the others are cut."""
    check_requests(data[1:], cuts(data[1:], Random(data[0] if data else 0)))


if __name__ == "__main__":
    atheris.Setup(sys.argv, check)
    atheris.Fuzz()

"""The loop on a shared store, beside the journal of one machine.

All servers, PostgreSQL and its standbys run on this machine, so what this tells is what
the way through PostgreSQL costs, not a network.
"""

from __future__ import annotations

from collections.abc import Iterator
from statistics import median

from tests.bench.harness.load import Shape
from tests.bench.harness.peers import circumstances
from tests.bench.harness.rounds import FELIXRESP, Side, in_turns
from tests.bench.streams.goals import ratios
from tests.support.postgresql import Postgres, new_database


def measure(rounds: int, messages: int = 50_000) -> Iterator[str]:
    """Lines to print, as they become known."""
    shape = Shape(producers=150, consumers=50, messages=messages)
    yield f"{circumstances()}, loop 150/50:"
    yield ""
    yield "| copies of an answered change | rate, by the local journal's |"
    yield "| ---------------------------- | ---------------------------- |"
    with Postgres() as primary, primary.standby("a"), primary.standby("b"):
        for standbys in (1, 2):
            primary.set("synchronous_standby_names", f"ANY {standbys} (a, b)")
            with new_database(primary) as url:
                sides = FELIXRESP, Side("all but claims", (f"--store={url}",))
                local, shared = in_turns(sides, shape, rounds)
            yield f"| {1 + standbys:<28} | {median(ratios(shared, local)):<28.2f} |"

"""One seeded run of random steps."""

from __future__ import annotations

import tempfile
from collections import Counter
from pathlib import Path
from random import Random

from tests.simulation.scheduling import steps
from tests.simulation.scheduling.world import World

STEPS = 150


def run(seed: int) -> Counter[str]:
    """Returns what happened how often. Raises Broken, with the steps as a note."""
    random = Random(seed)
    with tempfile.TemporaryDirectory() as directory:
        lags = seed % 2 == 1
        world = World(random, Path(directory), 1 if lags else 500)
        try:
            _take_steps(world, lags=lags)
        except Exception as failure:
            failure.add_note("\n".join([f"seed {seed}:", *world.log]))
            raise
        finally:
            world.node.harness.close()
    return world.counts


def _take_steps(world: World, *, lags: bool) -> None:
    """With ``lags`` the background work gets one slice at a time, and not always."""
    random = world.random
    for name in "gh"[: random.choice([1, 1, 2])]:
        steps.create_group(world, name)
    steps.configure_stream(world)
    world.note_commit()
    for step in random.choices(list(steps.WEIGHTS), steps.WEIGHTS.values(), k=STEPS):
        if random.random() < 0.5:  # The checks have loaded what they look at.
            world.node.keyspace.ledger.cache.shrink(0)
        step(world)
        world.follow_ended_pauses()
        world.note_commit()
        world.settled = False
        if not lags:
            world.settle()
        elif random.random() < 0.3:
            world.fire_timers()
        if not lags or random.random() < 0.3:  # A check reads ahead too.
            world.check_groups()
        if random.random() < 0.2:
            world.check_key_counts()
        world.check_stream()

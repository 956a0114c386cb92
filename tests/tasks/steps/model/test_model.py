"""FELIXRESP_WORKFLOW_SEEDS=5000 tries more workflows; ``-k "[123]"`` picks one."""

from __future__ import annotations

import os
from random import Random

import pytest

from tests.support.seeds import SEED, rounds
from tests.tasks.steps.model import oracle
from tests.tasks.steps.model.driver import Driver
from tests.tasks.steps.model.generator import generate

_SEEDS = int(os.environ.get("FELIXRESP_WORKFLOW_SEEDS", rounds(300)))
_QUICK_SEEDS, _SLOW_SEEDS = 10, 50


def length_of(seed: int):
    if seed < _QUICK_SEEDS:
        return ()
    return pytest.mark.slow if seed < _SLOW_SEEDS else pytest.mark.long


@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=length_of(seed)) for seed in range(_SEEDS)]
)
def test_a_workflow_takes_the_path_of_the_plain_function(app, seed):
    random = Random(SEED * 1_000_000 + seed)
    program = generate(random)
    driver = Driver(app, program, random)
    try:
        driver.run()
    finally:  # pytest shows this if the test fails.
        print(program.source, end="\n\n")
        for number, event in enumerate(driver.history):
            print(f"{number:3} {event}")

    oracle.check(program, driver.history)

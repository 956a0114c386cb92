"""A sample of the scheduling simulation; `python -m tests.simulation` runs more."""

import pytest

from tests.simulation.scheduling.run import run
from tests.support.seeds import rounds


@pytest.mark.parametrize("seed", range(rounds(4)))
def test_the_engine_keeps_the_models_promises(seed: int) -> None:
    assert run(seed)["handed out"] > 0

"""A server of 0.8.0 refuses all that names a key, and nothing else."""

import pytest

from felixresp.tools.display.keys import TOO_OLD
from tests.released.test_upgrade import wrapper_for
from tests.support.server_process import ServerProcess
from tests.tools.keys.conftest import STATES

NO_KEY_RULES_RELEASE = "eb14d7645da846fc35782f0c9af1b0b2867dd179"  # 0.8.0


@pytest.fixture
def server(tmp_path, tmp_path_factory):
    wrapper = wrapper_for(NO_KEY_RULES_RELEASE, tmp_path_factory.mktemp("release"))
    with ServerProcess.start(tmp_path, wrapper=wrapper) as process:
        yield process


@pytest.mark.slow
def test_no_fallback_drops_the_key(hooks, call):
    ids = {state: [hooks.add("c7", state)] for state in STATES}
    changes = (
        "pause", "resume", "jobs retry", "jobs run --text c", "dead redrive",
        "dead discard", "jobs cancel --state suspended",
    )  # fmt: skip

    for line in (
        *("jobs list", "jobs summary", "dead list"),
        *(f"jobs list --state {state}" for state in (*STATES, "succeeded")),
        *(f"{change} --yes" for change in changes),
    ):
        assert TOO_OLD in call(f"{line} hooks --key c7", status=1), line
    assert TOO_OLD in call("keys hooks", status=1)
    assert {state: hooks.scan(state) for state in STATES} == ids
    assert call("resume hooks --yes") == "hooks workers is resumed.\n"

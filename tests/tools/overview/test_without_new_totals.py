"""With a server of 0.9.0, the tools go by the released fields and the listed queues."""

from __future__ import annotations

import pytest

from tests.released.test_upgrade import wrapper_for
from tests.support.server_process import ServerProcess
from tests.tools.overview.test_one_diagnosis import HOUR_MS, Stage

pytestmark = pytest.mark.slow

NO_NEW_TOTALS_RELEASE = "a1dbbc8603603d3467e7d70cbaf37be9efac49fc"  # 0.9.0


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    old = wrapper_for(NO_NEW_TOTALS_RELEASE, tmp_path_factory.mktemp("release"))
    directory = tmp_path_factory.mktemp("data")
    with ServerProcess.start(directory, "--durability", "none", wrapper=old) as process:
        yield process


def test_every_long_first_wait_counts(tools):
    stage = Stage(tools, f"rate '1 {9 * HOUR_MS}' late-ms {6 * HOUR_MS}")
    stage.ack()
    stage.wait(2 * HOUR_MS)

    assert tools.call("queues").startswith("1 queue, with a job waiting for 2 h")
    assert tools.metrics()["first_wait_seconds"] >= 7200
    assert "unexpected_wait_seconds" not in tools.metrics()
    assert "trimmed_entries_total" not in tools.metrics()


def test_a_listed_full_backlog_counts(tools):
    Stage(tools, "key-field k")
    tools.ask("XCFGSET s MAX-BACKLOG 3")
    assert tools.call("queues").startswith("1 queue, with a full backlog")

    tools.ask("XGROUP PAUSEKEY s g a", "XGROUP KEYS s g")
    assert tools.call("queues", 3).startswith("1 queue, with a full backlog")

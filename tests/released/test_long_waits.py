"""The names and steps that 0.10.0 has stored last as long as their jobs."""

from __future__ import annotations

import subprocess
import sys
from contextlib import closing

import pytest

from felixresp.tasks import App
from felixresp.tasks.testing import InlineWorker
from tests.cli.calls import Calls
from tests.released import waiting_shop
from tests.released.test_upgrade import RELEASE_0_10, wrapper_for
from tests.support.server_process import START_TIMEOUT_S, ServerProcess

DAY_MS = 86_400_000


@pytest.mark.slow
def test_no_step_repeats_after_40_days(tmp_path):
    release = wrapper_for(RELEASE_0_10, tmp_path)
    data, notes = tmp_path / "data", tmp_path / "notes"
    with ServerProcess.start(data, wrapper=release) as old:
        program = *release, sys.executable, waiting_shop.__file__, old.url, notes
        printed = subprocess.check_output(program, text=True, timeout=START_TIMEOUT_S)

    with (
        ServerProcess.start(data, "--durability", "none") as server,
        closing(App(server.url)) as app,
    ):
        place, call = (
            waiting_shop.make_tasks(app, notes, is_fixed=True),
            app.server.call,
        )
        call("DEBUG", "ADVANCE", 40 * DAY_MS)

        for order in "named", "came-due", "no-steps":
            assert place.using(once=order).enqueue(order).is_repeat
            place.find(order).signal("delivered", True)
        place.get_result(printed.strip()).signal("delivered", True)
        for queue in "default", "shipping":
            Calls(server.url).lines("dead", "redrive", queue, "--all", "--yes")
        attempts = InlineWorker(app).run_until_empty()

        # The child has failed before its first step, which looks like a loss of steps.
        assert "--from-start" in str(next(one.error for one in attempts if one.error))
        restart = "dead redrive shipping --all --yes --from-start"
        Calls(server.url).lines(*restart.split())
        InlineWorker(app).run_until_empty()

        charged = [f"charged {one}" for one in waiting_shop.ORDERS if one != "no-steps"]
        ended = [f"ended {one}" for one in waiting_shop.ORDERS]
        expected = *charged, *ended, "shipped False", "shipped True"
        assert sorted(notes.read_text().splitlines()) == sorted(expected)
        assert place.find("named") is None
        call("DEBUG", "ADVANCE", 30 * DAY_MS)
        assert sorted(call("KEYS", "*")) == ["default", "shipping"]

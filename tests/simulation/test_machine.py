"""The engine against the naive model, step by step, and its journal replayed.

After every step the two must tell the same story and every promise of
promises.py must hold. ``python -m tests.simulation 20000`` runs many more.
"""

from __future__ import annotations

import hypothesis.strategies as st
import pytest
from hypothesis import HealthCheck, settings
from hypothesis.stateful import initialize

from felixresp.config import Settings
from felixresp.engine.groups import idle as idle_module
from felixresp.engine.groups import timeouts
from felixresp.engine.groups.dlq import isolation
from tests.simulation.model.poison import PERIOD_MS
from tests.simulation.model.state import BACK_MS
from tests.simulation.model.words import GROUPS, REDIS
from tests.simulation.rules.admin import OWN_SETTINGS, AdminRules
from tests.simulation.rules.deletions import DeletionRules
from tests.simulation.rules.keys import KeyRules
from tests.simulation.rules.poison import PoisonRules
from tests.simulation.rules.polls import RARELY, PollRules
from tests.simulation.rules.restarts import RestartRules
from tests.simulation.rules.streams import StreamRules
from tests.support.seeds import rounds

RUNS = rounds(30)
SLACK = idle_module._SLACK
USUAL_BACK_MS = timeouts._RECONNECT_GRACE_MS
USUAL_PERIOD_MS = isolation._PERIOD_MIN_MS


class GroupMachine(
    PoisonRules,
    StreamRules,
    KeyRules,
    PollRules,
    DeletionRules,
    AdminRules,
    RestartRules,
):
    @initialize(
        attempts=st.sampled_from([0, 1, 2, 3]),
        in_flight=st.sampled_from([3, 6, 1000]),
        poll_entries=st.sampled_from([4, 1000]),
        dead=st.sampled_from([2, 1000]),
        expiry_ms=st.sampled_from([3000, 86_400_000]),
        own=OWN_SETTINGS,
        follow=st.sampled_from(["timer", "connection"]),
        grace_ms=st.sampled_from([-1, -1, 0, 40]),
        switches=RARELY,
        isolates=st.sampled_from(["yes", "yes", "yes", "no"]),
    )
    def start(  # noqa: PLR0913, PLR0917 - what a run may differ in
        self,
        attempts: int,
        in_flight: int,
        poll_entries: int,
        dead: int,
        expiry_ms: int,
        own: dict[str, int | str],
        follow: str,
        grace_ms: int,
        switches: bool,
        isolates: str,
    ) -> None:
        idle_module._SLACK = 2  # orders are rebuilt often, not after a thousand
        timeouts._RECONNECT_GRACE_MS = BACK_MS
        isolation._PERIOD_MIN_MS = PERIOD_MS
        server: dict[str, int | str] = {
            "visibility-timeout-ms": 100,
            "max-visibility-ms": 2000,
            "max-attempts": attempts,
            "max-in-flight": in_flight,
            "max-poll-entries": poll_entries,
            "max-dead-letters": dead,
            "consumer-expiry-ms": expiry_ms,
            "learn-visibility": "yes",
            "backoff": "none",
            "lapse-backoff": "none",
            "durable-claims": "no",
            "claims-follow": follow,
            "follow-max-ms": 3_600_000,
            "disconnect-grace-ms": grace_ms,
            "poison-isolation": isolates,
        }
        chosen = {f"group_{n.replace('-', '_')}": v for n, v in server.items()}
        self.setup(Settings(stream_node_max_entries=3, **chosen), server)
        self.switches = switches
        self.configure(GROUPS[0], own)
        if switches:
            self.configure(GROUPS[1], {"mode": REDIS})
        self.append(6, 1, 5)

    def teardown(self) -> None:
        try:
            super().teardown()
        finally:
            idle_module._SLACK = SLACK
            timeouts._RECONNECT_GRACE_MS = USUAL_BACK_MS
            isolation._PERIOD_MIN_MS = USUAL_PERIOD_MS


def run_settings(runs: int, steps: int) -> settings:
    return settings(
        max_examples=runs,
        stateful_step_count=steps,
        deadline=None,
        report_multiple_bugs=False,
        suppress_health_check=list(HealthCheck),
    )


GroupMachine.TestCase.settings = run_settings(RUNS, 50)
TestGroupMachine = GroupMachine.TestCase


@pytest.mark.parametrize("isolates", ["yes", "no"])
@pytest.mark.parametrize("read", ["new", "history"])
def test_dying_workers_meet_poison_isolation(read: str, isolates: str) -> None:
    """A short random run may miss one of its rules."""
    machine = GroupMachine()
    try:
        machine.start(3, 1000, 1000, 1000, 3000, {}, "timer", -1, False, isolates)
        machine.batch_fails(GROUPS[0], 0, b"alice", 3, read, [(PERIOD_MS, b"")] * 3)
        machine.crash_loop(GROUPS[1], 0, b"bob", 4, [(50, "history")] * 7)
        ends = [(PERIOD_MS, mode) for mode in (b"", b"FAIL", b"SILENT", b"")]
        machine.batch_fails(GROUPS[0], 1, b"bob", 3, "new", ends)
        machine.refetch_loop(GROUPS[1], 1, b"alice", 3, "history", [99] * 5)
        machine.refetch_loop(GROUPS[1], 1, b"alice", 3, "xclaim", [99] * 5)
        machine.both_tell_the_same()
        seen = set(machine.seen())
    finally:
        machine.teardown()

    rules = {"single reply", "waited out the period", "restart charged"}
    rules |= {"random delay", "refetch charged"}
    assert seen & rules == (rules if isolates == "yes" else set())

"""Upgrades and rollbacks keep the rules of keys, though 0.9.0 skips single changes."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from tests.crash.scheduling.key_rules import TIMED, check, fill, xgroup
from tests.released.test_upgrade import NEW, primary_behind, wrapper_for
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess, free_port
from tests.support.wire import Refused, Wire

pytestmark = pytest.mark.slow

WHOLE_RULES_RELEASE = "a1dbbc8603603d3467e7d70cbaf37be9efac49fc"  # 0.9.0
ABOVE_ITS_CAP = 7000


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    return wrapper_for(WHOLE_RULES_RELEASE, tmp_path_factory.mktemp("release"))


def pause(wire, name):
    """Pause one more key, and return all rules."""
    assert xgroup(wire, "PAUSEKEY", name) == 1
    return xgroup(wire, "KEYS", "RULES")


@pytest.mark.parametrize("store", ["local", "postgresql"])
def test_releases_take_turns_after_clean_stops(old, store, request, tmp_path):
    flags = [tmp_path / "data"]
    if store == "postgresql":
        flags += store_flags(request.getfixturevalue("database"))

    rules = b""
    for turn, release in enumerate((old, NEW, old)):
        server = ServerProcess.start(*flags, wrapper=release)
        with server, Wire(server.port) as wire:
            rules = rules or fill(wire)
            assert xgroup(wire, "KEYS", "RULES") == rules
            rules = pause(wire, turn)
            assert server.terminate() == 0

    with ServerProcess.start(*flags) as server, Wire(server.port) as wire:
        check(wire, rules)


def test_a_rolling_upgrade_and_its_rollback(old, database, tmp_path):
    """Each primary has a standby, and so writes no checkpoint when it stops."""
    flags, rules = (tmp_path, *store_flags(database)), b""
    with ExitStack() as stack:

        def start(release):
            server = ServerProcess.start(*flags, port=free_port(), wrapper=release)
            return stack.enter_context(server)

        primary = start(old)
        for turn, release in enumerate((NEW, NEW, old, old)):
            standby = start(release)
            assert primary_behind(standby.port) == primary.port
            with Wire(primary.port) as wire:
                rules = rules or fill(wire)
                assert xgroup(wire, "KEYS", "RULES") == rules
                rules = pause(wire, turn)

            assert primary.terminate() == 0
            assert primary_behind(standby.port) == standby.port
            primary = standby

        check(stack.enter_context(Wire(primary.port)), rules)


def test_rules_above_the_old_cap_still_hold_after_a_rollback(old, tmp_path):
    with ServerProcess.start(tmp_path) as server, Wire(server.port) as wire:
        rules = fill(wire, others=ABOVE_ITS_CAP)
        assert server.terminate() == 0

    server = ServerProcess.start(tmp_path, wrapper=old)
    with server, Wire(server.port) as wire:
        assert xgroup(wire, "KEYS", "RULES") == rules
        with pytest.raises(Refused, match="256 KiB"):
            xgroup(wire, "RESUMEKEY", TIMED)

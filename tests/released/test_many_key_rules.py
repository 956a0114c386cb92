"""An upgrade from the last release, and a rollback to it, keep the rules of keys."""
# ruff: noqa: F811  # A fixture is imported.

from __future__ import annotations

from contextlib import ExitStack

import pytest

from tests.crash.scheduling.key_rules import MANY, check, fill, xgroup
from tests.released.test_upgrade import NEW, last, primary_behind  # noqa: F401
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess, free_port
from tests.support.wire import Wire

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("others", [0, MANY])]


def pause(wire, name):
    """Pause one more key, and return all rules."""
    assert xgroup(wire, "PAUSEKEY", name) == 1
    return xgroup(wire, "KEYS", "RULES")


@pytest.mark.parametrize("store", ["local", "postgresql"])
@pytest.mark.parametrize("is_killed", [False, True])
def test_releases_take_turns(last, others, store, is_killed, request, tmp_path):
    flags = [tmp_path / "data"]
    if store == "postgresql":
        flags += store_flags(request.getfixturevalue("database"))

    rules = b""
    for turn, release in enumerate((last, NEW, last)):
        server = ServerProcess.start(*flags, wrapper=release)
        with server, Wire(server.port) as wire:
            rules = rules or fill(wire, others=others)
            assert xgroup(wire, "KEYS", "RULES") == rules
            rules = pause(wire, turn)
            if is_killed:
                server.kill()
            else:
                assert server.terminate() == 0

    with ServerProcess.start(*flags) as server, Wire(server.port) as wire:
        check(wire, rules)


def test_a_rolling_upgrade_and_its_rollback(last, others, database, tmp_path):
    """Each primary has a standby, and so writes no checkpoint when it stops."""
    flags, rules = (tmp_path, *store_flags(database)), b""
    with ExitStack() as stack:

        def start(release):
            server = ServerProcess.start(*flags, port=free_port(), wrapper=release)
            return stack.enter_context(server)

        primary = start(last)
        for turn, release in enumerate((NEW, NEW, last, last)):
            standby = start(release)
            assert primary_behind(standby.port) == primary.port
            with Wire(primary.port) as wire:
                rules = rules or fill(wire, others=others)
                assert xgroup(wire, "KEYS", "RULES") == rules
                rules = pause(wire, turn)

            assert primary.terminate() == 0
            assert primary_behind(standby.port) == standby.port
            primary = standby

        check(stack.enter_context(Wire(primary.port)), rules)

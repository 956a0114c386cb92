"""Random users may do exactly what the last release lets them do.

Both servers get the same requests. Their replies, ACL logs and data must be equal.
"""

from __future__ import annotations

from collections import Counter
from contextlib import ExitStack
from itertools import product

import pytest

from tests.released.permissions.scenes import GUARDED, Stage
from tests.released.test_upgrade import NEW, last  # noqa: F401 (a fixture)
from tests.support.seeds import SEED, rounds
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

pytestmark = pytest.mark.slow

FLAGS = (
    *("--durability", "none", "--acllog-max-len", "10000"),
    *("--group-visibility-timeout-ms", "3600000"),
)
KINDS = "allowed command key group"
HOT = ["ping", "get", "set", "xadd", "xtrim", "xread", "xreadgroup", "xack"]


@pytest.fixture(scope="module")
def ports(last, tmp_path_factory):  # noqa: F811
    with ExitStack() as stack:
        found = []
        for release in (last, NEW):
            directory = tmp_path_factory.mktemp("data")
            server = ServerProcess.start(directory, *FLAGS, wrapper=release)
            found.append(stack.enter_context(server).port)
            with Wire(server.port) as wire:
                wire.call("ACL", "SETUSER", "admin", "on", ">pw", "+@all", "~*", "&*")
        yield found


def play(ports: list[int], scene: str, usual: int) -> Counter:
    seen, compared = Counter(), 0
    for number in range(rounds(usual)):
        with Stage(ports, f"{scene} {SEED} {number}", seen) as stage:
            try:
                stage.play(scene)
            except Exception:
                print(f"Round {number}:", *stage.history, sep="\n")
                raise
            compared += len(stage.history)
    print(f"{scene}: {compared} requests compared")
    return seen


def rare(seen: Counter, places: str, outcomes: str, least: int) -> dict:
    wanted = product(places.split(), outcomes.split())
    return {each: seen[each] for each in wanted if seen[each] < least}


def test_every_command_with_keys_channels_or_groups(ports):
    seen = play(ports, "every_command", 24)

    assert not rare(seen, "dryrun sent", f"{KINDS} channel", 20)
    for name in GUARDED.keys() - {"sunsubscribe"}:  # It needs no channel.
        missing = rare(seen, f"dryrun:{name}", "allowed refused", 1)
        assert len(missing) != 1, missing  # Neither: the last release lacks it.


@pytest.mark.long
def test_fast_paths_alone_in_transactions_and_in_scripts(ports):
    seen = play(ports, "fast_paths", 70)

    assert not rare(seen, "toplevel queued call pcall", f"{KINDS} channel", 20)
    assert not rare(seen, "toplevel", "auth", 20)
    for name in HOT:
        assert not rare(seen, f"exec:{name}", "allowed", 10)
        for place in ("toplevel", "queued", "call", "pcall", "check"):
            assert not rare(seen, f"{place}:{name}", "allowed refused", 10)


@pytest.mark.long
def test_a_user_changes_while_connected_and_in_a_transaction(ports):
    seen = play(ports, "changes", 50)

    assert not rare(seen, "connected before-exec inside-exec", KINDS, 5)
    assert not rare(seen, "connected", "closed", 5)


def test_a_user_changes_while_blocked(ports):
    seen = play(ports, "blocked", 120)

    assert not rare(seen, "woken", f"{KINDS} closed", 3)
    for name in ("xread", "xreadgroup", "blpop", "xpoll"):
        assert not rare(seen, f"woken:{name}", "allowed refused", 3)

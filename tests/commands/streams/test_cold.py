"""Random commands in leasing groups: entries that left memory change no reply."""

from __future__ import annotations

import re
from random import Random
from typing import Any

import pytest

from tests.commands.driver import Driver
from tests.support.state import describe

pytestmark = pytest.mark.slow(everywhere=True)

COMMANDS = """
XADD s <new> f v
XADD s <new> f v
XADD t <new> f v
XADD s <policy> <trim> <new> f v
XTRIM s <trim> <policy>
XTRIM s <trim>
XDEL s <id> <id> <id>
XDELEX s <policy> IDS 3 <id> <id> <id>
XACKDEL s <group> <policy> IDS 3 <id> <id> <id>
XACK s <group> <id> <id> <id>
XNACK s <group> <nack> IDS 2 <id> <id> <force>
XREADGROUP GROUP <group> <consumer> COUNT <count> STREAMS s >
XREADGROUP GROUP <group> <consumer> COUNT <count> CLAIM 50 STREAMS s >
XREADGROUP GROUP <group> <consumer> MAXSIZE 90 NOACK STREAMS s t > >
XREADGROUP GROUP <group> <consumer> COUNT <count> STREAMS t s > 0
XPOLL s <group> <consumer> COUNT <count> RECLAIM
XCLAIM s <group> <consumer> 0 <id> <id> <force>
XAUTOCLAIM s <group> <consumer> 50 <id> COUNT <count>
XDLQ REDRIVE s <group> ALL
XGROUP SETID s <group> <id>
XGROUP SEEK s <group> EARLIEST
XGROUP DESCRIBE s <group>
XINFO GROUPS s
COPY s t REPLACE
""".strip().splitlines()

WORDS = {
    "policy": ("KEEPREF", "DELREF", "ACKED"),
    "trim": ("MAXLEN 5", "MAXLEN ~ 3 LIMIT 4", "MINID <id>", "MINID ~ <id>"),
    "group": ("g", "g", "h"),
    "consumer": ("a", "b"),
    "nack": ("FAIL", "SILENT", "FATAL"),
    "force": ("", "FORCE"),
    "count": ("1", "3", "9"),
}
_BLANK = re.compile(r"<(\w+)>")


def said(chance: Random, number: int) -> str:
    """A command in which the newest ID is ``number``'s."""

    def fill(found: re.Match[str]) -> str:
        if found[1] == "new":
            return f"{number}-1"
        if found[1] == "id":
            return f"{max(number - chance.randrange(60), 0)}-1"
        return _BLANK.sub(fill, chance.choice(WORDS[found[1]]))

    return _BLANK.sub(fill, chance.choice(COMMANDS))


def started(node_max: int) -> Driver:
    driver = Driver()
    driver.settings.stream_node_max_entries = node_max
    driver.settings.group_visibility_timeout_ms = 100
    driver.settings.group_max_attempts = 2
    for key in "st":
        for group in "gh":
            driver.script(f"XGROUP CREATE {key} {group} 0 MKSTREAM")
    return driver


def answered(driver: Driver, line: str) -> Any:
    """But for what was skipped below an entry: no node is read to tell that."""
    answer = driver.show(line)
    if line.startswith("XPOLL"):
        return [(id_, fields, meta[:6]) for id_, fields, meta in answer]
    return answer


@pytest.mark.parametrize("seed", range(12))
def test_entries_that_left_memory_change_no_reply(seed: int) -> None:
    chance = Random(seed)
    warm, cold = drivers = [started(node_max=1 + seed % 4) for _ in range(2)]

    for number in range(1, 300):
        line, passed_ms = said(chance, number), chance.choice((0, 0, 1, 60))
        for driver in drivers:
            driver.now_ms += passed_ms
        for key in (b"s", b"t"):
            cold.chill(key)

        assert answered(cold, line) == answered(warm, line), line

    assert cold.server.loaded
    for node, stored in cold.server.shelf.items():
        node.payload, node.index = stored
    assert describe(cold.keyspace) == describe(warm.keyspace)

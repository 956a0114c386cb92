"""What XOVERVIEW answers, as plain data.

Times are unix milliseconds, durations milliseconds, rates a second. What a server does
not tell is 0 or empty.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from felixresp.client.reply_maps import read_map

# What asks for no more than the server's time: who may look at queues need not have the
# right to TIME.
NOW = ("XOVERVIEW", "MATCH", "")
_SPECIAL = re.compile(rb"[*?\[\]\\]")


@dataclass(frozen=True, slots=True)
class Group:
    name: bytes = b""
    state: str = ""
    since: int = 0  # It is in this state since then.
    waiting: int = 0
    in_work: int = 0
    delayed: int = 0
    owed: int = 0
    oldest: int = 0
    finished: int = 0
    finished_rate: float = 0.0
    dead_letters: int = 0
    dead_hour: int = 0
    workers: int = 0
    last_poll: int = 0


@dataclass(frozen=True, slots=True)
class Stream:
    """With its groups, worst first. Of very many only the first are here;
    ``group_count`` says how many there are."""

    key: bytes = b""
    state: str = ""
    length: int = 0
    newest: bytes = b""
    added: int = 0
    added_rate: float = 0.0
    waiting: int = 0
    in_work: int = 0
    oldest: int = 0
    finished_rate: float = 0.0
    dead_letters: int = 0
    added_hour: Sequence[int] = ()
    finished_hour: Sequence[int] = ()
    groups: Sequence[Group] = ()
    group_count: int = 0


@dataclass(frozen=True, slots=True)
class Overview:
    now: int = 0
    streams: int = 0
    states: Mapping[str, int] = field(default_factory=dict)
    matching: int = 0
    waiting: int = 0
    in_work: int = 0
    oldest: int = 0
    added_rate: float = 0.0
    finished_rate: float = 0.0
    dead_letters: int = 0
    added_hour: Sequence[int] = ()
    finished_hour: Sequence[int] = ()
    rows: Sequence[Stream] = ()
    worst: Sequence[Stream] = ()  # These need a look.

    @property
    def to_look_at(self) -> int:
        """So many streams need a look."""
        return self.states.get("look", 0)


def exactly(name: bytes) -> bytes:
    """As MATCH takes it, for this name and no other."""
    return _SPECIAL.sub(rb"\\\g<0>", name)


def read_overview(reply: Any) -> Overview:
    return read_map(Overview, reply)

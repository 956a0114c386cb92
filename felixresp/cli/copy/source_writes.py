"""Tell from INFO whether the source took writes while it was copied.

Redis counts its changes, but each snapshot resets that count, and felixresp has none.
Then the calls of write commands decide. Neither counts an expiry or a replication ping.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from felixresp.clock import seconds
from felixresp.tools.queries.endpoint import Endpoint

_INTERVAL_S = 0.5  # Short, so that a snapshot hides few of the changes.
_SECTIONS = "server", "persistence", "replication", "commandstats"
_CALLS = re.compile(r"calls=(\d+)")
_ADVICE = "before you switch, pause or stop its writers and copy again"


class _Counters(NamedTuple):
    run_id: str | None
    calls: Mapping[str, int]  # Calls of each command, including those from scripts.
    changes: int | None  # How many since the source's last snapshot.
    last_snapshot: tuple[int, str | None]  # That snapshot's number and time.


class SourceWrites:
    """Watches the source from its construction until ``warning``."""

    def __init__(self, source: Endpoint, target: Endpoint) -> None:
        self._source = source
        self._took_writes = False
        self._unknown_because = ""
        self._next_s = seconds() + _INTERVAL_S
        self._last = self._read()
        if source.shares_server_with(target):
            self._unknown_because = "the copy itself writes to that server"
            self._last = None

    def poll(self) -> None:
        if seconds() >= self._next_s:
            self._next_s = seconds() + _INTERVAL_S
            self._check()

    def warning(self, *, is_whole_server: bool) -> str:
        """Return an empty string only if the source is known to have taken no write."""
        self._check()
        took = f"{self._source.name} took writes during this run"
        if self._took_writes:
            scope = "" if is_whole_server else ", to these keys or to others"
            return f"{took}{scope}: {_ADVICE}"
        if self._unknown_because:
            return f"cannot tell whether {took}: {self._unknown_because}"
        return ""

    def _check(self) -> None:
        if self._took_writes or self._last is None:
            return
        before, self._last = self._last, self._read()
        if self._last is not None:
            self._compare(before, self._last)

    def _compare(self, before: _Counters, after: _Counters) -> None:
        fell = any(after.calls.get(name, 0) < n for name, n in before.calls.items())
        if fell or after.run_id != before.run_id:
            self._unknown_because = "its statistics were reset; copy again"
        elif after.changes is not None and after.last_snapshot == before.last_snapshot:
            self._took_writes = after.changes != before.changes
        else:
            risen = after.calls.items() - before.calls.items()
            self._check_commands([name for name, count in risen if count])

    def _check_commands(self, names: Sequence[str]) -> None:
        (commands,) = self._source.ask_all([("COMMAND", "INFO", *names)])
        if not isinstance(commands, list) or None in commands:
            self._unknown_because = "COMMAND INFO is not available"
            return
        writes = [flags for _, _, flags, *_ in commands if b"write" in flags]
        if any(b"blocking" not in flags for flags in writes):
            self._took_writes = True
        elif writes:  # A read such as BRPOP may only have timed out.
            self._unknown_because = f"workers asked it for jobs; {_ADVICE}"

    def _read(self) -> _Counters | None:
        info = self._source.info(*_SECTIONS)
        calls = {
            name.removeprefix("cmdstat_"): int(found[1])
            for name, value in info.items()
            if name.startswith("cmdstat_") and (found := _CALLS.match(value))
        }
        if not calls:
            self._unknown_because = "INFO commandstats is not available"
            return None
        if info.get("master_link_status") == "down":
            self._unknown_because = "it is a replica that has lost its primary"

        numbers = {name: int(text) for name, text in info.items() if text.isdecimal()}
        changes = numbers.get("rdb_changes_since_last_save")
        # Count only finished snapshots: rdb_saves rises when one begins, but the count
        # of changes is reset when it ends.
        saves = numbers.get("rdb_saves", 0) - numbers.get("rdb_bgsave_in_progress", 0)
        return _Counters(
            info.get("run_id"),
            calls,
            # In felixresp this field counts keys, not changes.
            None if self._source.is_felixresp else changes,
            (saves, info.get("rdb_last_save_time")),
        )

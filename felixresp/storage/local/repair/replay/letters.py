"""Name the dead letters that may be lost.

Without its record, a dead letter looks like a finished entry. Neither would have run
again by itself, so such entries are not redelivered: that would repeat every finished
job that the stream keeps.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from felixresp.clock import SystemClock
from felixresp.engine import changes as c
from felixresp.engine.groups.dlq.dead_letters import DeadLetter
from felixresp.engine.groups.group import Group
from felixresp.engine.ids import EntryID
from felixresp.storage.local.repair.pages.salvage import Salvage
from felixresp.storage.local.repair.replay.dataset import Dataset
from felixresp.storage.local.repair.replay.groups import Range, hole_ranges, name_group
from felixresp.storage.local.repair.report import REBUILT, UNKNOWN, Report, name_range

_REASON = b"repair: it was a dead letter whose record is lost, or had just finished"


class LostLetters:
    def __init__(self, data: Dataset, report: Report) -> None:
        self._data = data
        self._report = report
        self._ranges: dict[Group, list[Range]] = {}
        # The entries that the journal finishes or discards: these are not dead.
        self._settled: dict[Group, set[EntryID]] = {}
        self._what = "dead letters"

    def begin(self, group: Group, salvage: Salvage) -> bool:
        """Note where the group may have lost dead letters, and return whether it
        may."""
        if not group.mode.leases:
            return False
        if ranges := list(hole_ranges(group, salvage, "dead")):
            self._ranges[group], self._settled[group] = ranges, set()
            if salvage.holes["pending"]:  # A redriven job has a record in both tables.
                self._what = "dead letters or redriven jobs"
        return bool(ranges)

    def note(self, group: Group, change: c.Change) -> None:
        if group in self._settled and isinstance(change, c.Finished | c.Discarded):
            self._settled[group].update(change.ids)

    def end(self) -> None:
        """Restore or report the lost dead letters, once the groups have their final
        state."""
        groups = [group for group in self._ranges if group.exists]
        deletable = {group: self._deletable(group) for group in groups}
        for group in groups:
            self._list_again(group, deletable[group])
            for first, last in self._ranges[group]:
                ids = self._candidates(group, [(first, last)])
                if lowest := next(ids, 0):
                    among = name_range(lowest, max(ids, default=lowest))
                    text = (
                        f"any {self._what} among the entries {among} count as finished"
                        "; read them before retention or a trim deletes them"
                    )
                    self._report.add(UNKNOWN, f"{name_group(group)}: {text}")

    def _candidates(self, group: Group, ranges: Iterable[Range]) -> Iterator[EntryID]:
        for first, last in ranges:
            for id_ in self._data.ids(group.stream, first, min(last, group.head)):
                if _looks_finished(group, id_) and id_ not in self._settled[group]:
                    yield id_

    def _deletable(self, group: Group) -> tuple[EntryID, ...]:
        """The possible dead letters that a server would delete at once as finished. A
        stream with retention ``queue`` keeps no finished entries, so these were dead
        letters, or finished in the last second."""
        if not group.stream.is_queue:
            return ()
        groups = group.stream.groups.values()
        return tuple(
            id_
            for id_ in self._candidates(group, self._ranges[group])
            if all(_looks_finished(each, id_) for each in groups)
        )

    def _list_again(self, group: Group, ids: tuple[EntryID, ...]) -> None:
        if not ids:
            return

        now_ms = SystemClock().wall_ms()
        letters = (
            DeadLetter(id_, 0, b"consumer", _REASON, b"", now_ms, now_ms, 0)
            for id_ in ids
        )
        self._data.apply(c.Forced(group, ids))
        self._data.apply(c.Died(group, tuple(letters), b""))

        text = (
            f"dead letters {name_range(ids[0], ids[-1])} ({len(ids)}) have lost their"
            " reasons, and may include jobs that had just finished"
        )
        self._report.add(REBUILT, f"{name_group(group)}: {text}")


def _looks_finished(group: Group, id_: EntryID) -> bool:
    is_known = id_ in group.pending or id_ in group.dead_letters.listed
    return id_ <= group.head and not is_known

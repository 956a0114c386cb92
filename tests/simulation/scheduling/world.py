"""The engine and the model side by side, and what must hold after every step."""

from __future__ import annotations

import copy
from collections import Counter
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

from felixresp.engine.ids import format_id
from tests.simulation.promises import Promise, require, same
from tests.simulation.scheduling.key_counts import check_keys, check_paused
from tests.simulation.scheduling.model import (
    HELD,
    VISIBILITY_MS,
    Cron,
    Fields,
    Group,
    Stream,
)
from tests.simulation.scheduling.node import Node
from tests.simulation.scheduling.polls import Turns
from tests.support.replies import as_dict

KEY = "jobs"
LOOK_AHEAD_MS = 5  # The timer reads ahead so long after a poll.
CLOCK_ERROR_MS = 3 * 3600 * 1000  # Set back further, cron computes its times anew.


def parse_id(text: str) -> int:
    ms, seq = map(int, text.split("-"))
    return ms << 64 | seq


def next_run_ms(period_s: int, wall_ms: int) -> int:
    return (wall_ms // (period_s * 1000) + 1) * period_s * 1000


class World:
    """``settled``: the engine has no background work left, so the model can also say
    what must happen, and not only what may."""

    def __init__(self, random: Random, directory: Path, slice_: int) -> None:
        self.random = random
        self.node = Node(
            directory,
            slice_,
            group_visibility_timeout_ms=VISIBILITY_MS,
            group_backoff="none",
            group_learn_visibility="no",
        )
        self.model = Stream()
        self.durable = Stream()
        self.turns: dict[str, Turns] = {}
        self.settled = False
        self.serial = 0  # Of entries and hand-outs.
        self.counts: Counter[str] = Counter()
        self.log: list[str] = []

    def call(self, *words: object) -> Any:
        reply = self.node.call(*words)
        self.log.append(f"{' '.join(map(str, words))} -> {reply}")
        return reply

    def note_commit(self) -> None:
        if self.node.committed:
            self.durable, self.node.committed = copy.deepcopy(self.model), False

    def state(self, name: str, id_: int) -> str:
        return as_dict(self.node.call("XEXPLAIN", KEY, name, format_id(id_)))["state"]

    # --- what the engine does by itself

    def end_pauses(self) -> None:
        for group in (*self.model.groups.values(), *self.durable.groups.values()):
            group.end_pauses(self.node.wall_ms)

    def follow_ended_pauses(self) -> None:
        """A timed pause may apply again if the clock is set back before its end."""
        for name, group in self.model.groups.items():
            for key, until_ms in group.ended_ms.items():
                if until_ms > self.node.wall_ms and group.limits.key_field:
                    reply = self.call("XGROUP", "KEYS", KEY, name, "KEY", key)
                    if as_dict(as_dict(reply)["rows"][0])["paused-until"]:
                        group.rules[key] = replace(group.rule(key), until_ms=until_ms)

    def fire_timers(self) -> bool:
        more = self.node.fire_timers()
        for group in self.model.groups.values():
            group.pass_deadlines(self.node.now_ms)
        self.follow_stream()
        self.note_commit()
        return more

    def settle(self) -> None:
        for _ in range(10_000):
            if not self.fire_timers():
                break
        else:
            msg = "the background work never ends"
            raise AssertionError(msg)
        self.settled = True
        late = [c for c in self.model.cron.values() if c.next_ms <= self.node.wall_ms]
        require(Promise.DUE_IN_TIME, not self.model.due(self.node.wall_ms) + late)
        if self.node.slice == 1 and self.node.deadline_is_due(LOOK_AHEAD_MS):
            self.settled = False
            return
        for name in self.node.waiting:  # Before other checks, whose commands wake too.
            group = self.model.groups[name]
            missed = group.may_hand_out(self.node.now_ms)
            require(Promise.WAITER_WOKEN, not missed, group)

    def follow_stream(self) -> None:
        """Find what was appended or deleted, and check that it was allowed."""
        model = self.model
        rows = self.node.call("XRANGE", KEY, "-", "+")
        found = {parse_id(id_): as_dict(fields) for id_, fields in rows}
        for id_ in model.entries.keys() - found.keys():
            allowed = model.retention == "queue" and not model.is_needed(id_)
            require(Promise.NEEDED_KEPT, allowed, id_)
            model.delete(id_)
            self.counts["deleted by retention"] += 1
        for id_ in sorted(found.keys() - model.entries.keys()):
            require(Promise.DUE_ONCE, id_ > model.last_id, id_)
            if "cron" in found[id_]:
                self._cron_ran(id_, found[id_])
            else:
                self._came_due(id_, found[id_])
        same(Promise.SAME_STREAM, found, model.entries)
        self._follow_cron()

    def _came_due(self, id_: int, fields: Fields) -> None:
        model = self.model
        due = model.due(self.node.wall_ms)
        require(Promise.DUE_ONCE, bool(due), fields)
        due_ms, scheduled = model.scheduled.pop(due[0])
        overdue = model.overdue(due_ms, due_ms, self.node.wall_ms)
        same(Promise.DUE_ONCE, fields, scheduled | overdue)
        model.append(id_, fields)
        model.unique = {v: id_ if i == due[0] else i for v, i in model.unique.items()}
        self.counts["came due"] += 1

    def _cron_ran(self, id_: int, fields: Fields) -> None:
        model, wall_ms = self.model, self.node.wall_ms
        cron = model.cron.get(fields["cron"])
        require(Promise.CRON_ONCE, cron is not None and cron.next_ms <= wall_ms, fields)
        same(Promise.CRON_ONCE, fields, self._run_fields(cron))
        twin = model.absorber(fields, wall_ms)
        require(Promise.UNIQUE, twin is None or twin in model.forgettable, fields)
        model.append(id_, fields)
        model.remember(id_, fields)
        self._advance(cron)
        self.counts["cron runs"] += 1

    def _run_fields(self, cron: Cron) -> Fields:
        wall_ms = self.node.wall_ms
        last_ms = wall_ms - wall_ms % (cron.period_s * 1000)
        overdue = self.model.overdue(cron.next_ms, last_ms, wall_ms)
        return cron.fields | {"at": str(cron.next_ms)} | overdue

    def _follow_cron(self) -> None:
        """A next time also moves without an entry: a waiting one absorbed the run, or
        the clock was set far back."""
        wall_ms = self.node.wall_ms
        rows = map(as_dict, self.node.call("XCRON", "LIST", KEY))
        times = {row["name"]: row["next"] for row in rows}
        for name, cron in self.model.cron.items():
            twin = self.model.absorber(self._run_fields(cron), wall_ms)
            absorbed = cron.next_ms <= wall_ms and twin is not None
            set_back = cron.set_or_ran_ms - wall_ms > CLOCK_ERROR_MS
            if times.get(name) != cron.next_ms and (absorbed or set_back):
                self._advance(cron)
        expected = {name: cron.next_ms for name, cron in self.model.cron.items()}
        same(Promise.CRON_ONCE, times, expected)

    def _advance(self, cron: Cron) -> None:
        cron.set_or_ran_ms = self.node.wall_ms
        cron.next_ms = next_run_ms(cron.period_s, self.node.wall_ms)

    # --- what must hold after every step

    def check_stream(self) -> None:
        model = self.model
        self.follow_stream()
        rows = map(as_dict, self.node.call("XSCHEDULE", "LIST", KEY, "COUNT", 1000))
        scheduled = {parse_id(r["id"]): (r["due"], as_dict(r["fields"])) for r in rows}
        same(Promise.DUE_ONCE, scheduled, model.scheduled)
        same(Promise.COUNTS, self.node.call("XSCHEDULE", "LEN", KEY), len(scheduled))
        for id_ in model.unique.values():
            if not model.waits(id_, self.node.wall_ms):
                model.forgettable.add(id_)
        if not self.settled:
            self.turns.clear()
        self.note_commit()

    def check_groups(self) -> None:
        for row in map(as_dict, self.node.call("XINFO", "GROUPS", KEY)):
            self._check_group(row["name"], parse_id(row["last-delivered-id"]))

    def _check_group(self, name: str, last_delivered: int) -> None:
        group: Group = self.model.groups[name]
        shown = as_dict(self.node.call("XGROUP", "DESCRIBE", KEY, name))
        highest = max(
            last_delivered, parse_id(shown["head"]), parse_id(shown["cursor"])
        )
        require(Promise.BELOW_NEW, all(highest < id_ for id_ in group.new), shown)
        require(Promise.BELOW_NEW, not last_delivered >> 63 & 1, last_delivered)
        counts = {state: len(group.having(state)) for state in HELD}
        same(Promise.SAME_PENDING, {state: shown[state] for state in counts}, counts)
        same(Promise.SAME_DEAD, shown["dead-letters"], len(group.dead))
        # For a while the engine may count owed entries that were deleted.
        deleted_owed = len(group.having("owed") - group.owed)
        extra = shown["lag"] - len(group.new) - len(group.owed)
        require(Promise.LAG, 0 <= extra <= deleted_owed, (shown, group))
        for id_ in self.random.sample(
            sorted(group.entries), min(3, len(group.entries))
        ):
            same(Promise.SAME_PENDING, self.state(name, id_), _state(group, id_))
        if self.settled:
            self.turns.setdefault(name, Turns()).follow(group, self.node.now_ms)

    def check_key_counts(self) -> None:
        groups, node = self.model.groups, self.node
        if self.settled:
            (stream,) = as_dict(node.call("XOVERVIEW"))["rows"]
            for row in map(as_dict, as_dict(stream)["groups"]):
                check_paused(groups[row["name"]], row)
                self.counts["paused jobs counted"] += row["paused-jobs"]
        for name, group in groups.items():
            if group.limits.key_field:
                shown = as_dict(self.call("XGROUP", "KEYS", KEY, name))
                require(Promise.KEY_COUNTS, shown["exact"] or not self.settled, shown)
                check_keys(group, shown, node.now_ms)


def _state(group: Group, id_: int) -> str:
    if id_ in group.pending:
        return group.pending[id_].state
    return "new" if id_ in group.new else "dead" if id_ in group.dead else "finished"

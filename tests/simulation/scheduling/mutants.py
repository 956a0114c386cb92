"""Bugs of scheduling for ``tests.simulation.mutants`` to plant.

Each is its name, the engine's file, the right text and the wrong one.
"""

BUGS = (
    (
        "one claim too many for a key",
        "groups/lanes/lanes.py",
        "left = self.in_flight_max - lane.in_flight",
        "left = self.in_flight_max - lane.in_flight + 1",
    ),
    (
        "a rebuild forgets the keys in flight",
        "groups/lanes/gate.py",
        "lanes.unknown.extend(group.pending)",
        "lanes.unknown.extend(group.owed)",
    ),
    (
        "a lane keeps its turn",
        "groups/lanes/choice.py",
        "            lanes.unlink(lane)\n        else:",
        "        else:",
    ),
    (
        "lowest priority first",
        "groups/lanes/choice.py",
        "for at in range(1, len(rings)):",
        "for at in range(len(rings) - 1, 0, -1):",
    ),
    (
        "a load uses up the rate of a key",
        "groups/lanes/choice.py",
        "lanes.key_rate.refund()",
        "pass",
    ),
    (
        "a rate's window is too short",
        "groups/lanes/pace.py",
        "items.append((now_ms, count))",
        "items.append((now_ms - 150, count))",
    ),
    (
        "probes without a pause",
        "groups/lanes/gate.py",
        "self.breaker.since_ms = self.now_ms",
        "pass",
    ),
    (
        "an opened lane wakes nobody",
        "groups/lanes/lookahead.py",
        "if group.starved and not gate.is_shut():",
        "if not group.starved and not gate.is_shut():",
    ),
    (
        "an old entry is handed out",
        "groups/lanes/expiry.py",
        "before = wall_ms - group.settings.group_max_age_ms << 64",
        "before = wall_ms - 2 * group.settings.group_max_age_ms << 64",
    ),
    (
        "retention deletes a passed-over entry",
        "groups/references.py",
        "if not holds(group.stream, id_)}",
        "if holds}",
    ),
    (
        "a unique value stays with the ticket",
        "keys/due_entries.py",
        "unique.follow(stream, fields, ticket, stream.last_id)",
        "pass",
    ),
    (
        "an entry comes due early",
        "keys/due_entries.py",
        "schedule.first_due(self._wall_ms)",
        "schedule.first_due(self._wall_ms + 500)",
    ),
    (
        "cron makes up for each missed time",
        "keys/due_entries.py",
        "next_time(job.line, zone, self._wall_ms)",
        "next_time(job.line, zone, min(job.next_ms, self._wall_ms))",
    ),
)

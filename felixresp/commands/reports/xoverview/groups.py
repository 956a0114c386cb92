"""The fields of one group in a row of XOVERVIEW."""

from __future__ import annotations

from collections.abc import Iterator

from felixresp.commands.context import Context
from felixresp.engine.groups.lanes.reports import (
    count_lanes,
    held_back_by,
    keys_blocked_by,
)
from felixresp.engine.groups.stats.first_wait import backlog_ms
from felixresp.engine.groups.stats.joint_deaths import advised_backoff
from felixresp.engine.groups.stats.overview import (
    GroupStatus,
    other_limits,
)
from felixresp.engine.groups.stats.paused_keys import PausedKeys
from felixresp.engine.groups.stats.suspects import some_suspects
from felixresp.engine.ids import format_id
from felixresp.engine.rates import DIGITS
from felixresp.protocol.reply import Map, Reply

_Pair = tuple[bytes, Reply]


def group_row(ctx: Context, status: GroupStatus, now_ms: int) -> Iterator[_Pair]:
    """Yield a group's fields. ``now_ms`` is when ``status`` was taken. New fields go at
    the end, so that the released ones keep their positions."""
    group = status.group
    since_ms = status.since_ms(now_ms)
    yield b"name", group.name
    yield b"state", status.name
    yield b"since", since_ms and ctx.to_wall_clock(since_ms)
    yield b"waiting", status.waiting
    yield b"in-work", status.in_progress
    yield b"delayed", status.delayed
    yield b"owed", status.owed
    yield b"oldest", age_ms(status.oldest_ms, now_ms)
    yield b"finished", group.activity.finished
    yield b"finished-rate", round(status.finished_rate, DIGITS)
    yield b"dead-letters", status.dead_letters
    yield b"dead-hour", status.dead_hour
    yield b"workers", status.count_workers()

    last_poll_ms = group.activity.last_poll_ms
    yield b"last-poll", last_poll_ms and ctx.to_wall_clock(last_poll_ms)

    lanes, settings = count_lanes(group), group.settings
    yield b"blocked-by", held_back_by(group)
    yield b"keys", lanes.keys
    yield b"keys-blocked", lanes.blocked
    yield b"rate", settings.group_rate.encode()
    yield b"key-rate", settings.group_key_rate.encode()
    yield b"expired", group.activity.expired
    yield b"deliverable", status.count_deliverable()
    yield b"consumers", status.consumers

    longest, failing = status.longest_id, status.failing_id
    yield b"longest-run", age_ms(status.longest_ms, now_ms)
    yield b"longest-run-id", format_id(longest) if longest else None
    yield b"failing-since", status.failing_ms and ctx.to_wall_clock(status.failing_ms)
    yield b"failing-id", format_id(failing) if failing else None
    yield b"suspended", status.suspended
    yield b"ran-twice", status.ran_twice
    yield b"advised-timeout", status.advised_timeout_ms
    yield b"mode", group.mode.name.encode()

    recovery_ms = status.last_recovery_ms
    yield b"last-recovery", recovery_ms and ctx.to_wall_clock(recovery_ms)
    yield b"failing-deliveries", status.failing_deliveries

    death = status.joint_death
    yield b"died-together", death.jobs
    yield b"advised-backoff", advised_backoff(group, death)
    yield from _delays(status, now_ms)
    yield b"has-keys", int(bool(settings.group_key_field))
    yield b"unseen", lanes.unseen
    yield from _paused_keys(status.paused_keys)
    yield b"trimmed-hour", status.trimmed_hour
    yield b"abandoned", status.abandoned
    yield b"beyond-maxlen", status.beyond_maxlen


def _delays(status: GroupStatus, now_ms: int) -> Iterator[_Pair]:
    """Yield how long a group's jobs wait and run, and the likely causes."""
    group, takes_ms = status.group, 0
    if status.first_wait_ms:
        since_ms = now_ms - status.first_wait_ms
        takes_ms = backlog_ms(group, status.unpaused, since_ms, now_ms)

    yield b"first-wait", status.first_wait_ms
    yield b"overdue-run", status.overdue_run_ms
    yield b"backlog-time", takes_ms
    yield b"late-ms", group.settings.group_late_ms
    yield b"failing-ms", group.settings.group_failing_ms
    yield b"also-blocked-by", other_limits(group)
    yield b"keys-blocked-by", keys_blocked_by(group)
    yield b"lapsed", group.activity.lapsed
    yield b"has-suspects", int(bool(some_suspects(group)))


def _paused_keys(paused: PausedKeys) -> Iterator[_Pair]:
    largest = [Map(((b"key", key), (b"jobs", jobs))) for key, jobs in paused.largest]
    yield b"paused-keys", paused.keys
    yield b"paused-jobs", paused.jobs
    yield b"paused-waiting", paused.waiting
    yield b"paused-retrying", paused.retrying
    yield b"largest-paused", largest


def age_ms(since_ms: int, now_ms: int) -> int:
    return max(now_ms - since_ms, 0) if since_ms else 0

"""Find the cron schedules whose last run is a dead letter, or awaits a retry."""

from __future__ import annotations

from collections.abc import Generator
from functools import partial
from itertools import islice
from typing import NamedTuple

from felixresp.commands.context import Context
from felixresp.commands.reports.streams import UNIT_BYTES, exists, may_see
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.intervention import RETRYING
from felixresp.engine.ids import SEQ_MAX, EntryID
from felixresp.engine.scheduling.cron import JOBS_MAX, Cron
from felixresp.engine.streams.nodes import decode_fields

DEAD = b"dead"
_LOAD_WORK, _JOBS_PER_UNIT = 20, 20


class FailedRun(NamedTuple):
    id: EntryID
    state: bytes
    group: bytes
    reason: bytes


def failed_runs(
    ctx: Context, cron: Cron
) -> Generator[int, None, dict[bytes, FailedRun]]:
    """Return the failed last runs by schedule, in the groups that the user may see."""
    stream, found = cron.stream, dict[bytes, FailedRun]()
    for group in list(stream.groups.values()):
        yield 1
        if not _has_failures(group):
            continue
        if not may_see(ctx, b"xjob|get", stream.key, group.name):
            continue
        last_ids = (yield from _dead_before_start(ctx, cron, group)) | cron.last_ids
        if not _load(ctx, group):
            continue
        for name, id_ in last_ids.items():
            if letter := group.dead_letters.listed.get(id_):
                found[name] = FailedRun(id_, DEAD, group.name, letter.reason)
            elif name not in found and _awaits_retry(group, id_):
                found[name] = FailedRun(id_, RETRYING, group.name, group.reason(id_))
        yield _LOAD_WORK + len(last_ids) // _JOBS_PER_UNIT
    return found


def _has_failures(group: Group) -> bool:
    if group.evicted_counts is not None:
        return group.evicted_counts.letters > 0
    return bool(group.dead_letters.listed or group.delayed)


def _awaits_retry(group: Group, id_: EntryID) -> bool:
    return id_ in group.delayed and id_ not in group.suspended


def _load(ctx: Context, group: Group) -> bool:
    """Make the group resident for this step. Return False if it no longer exists."""
    stream = group.stream
    if not exists(ctx, stream):
        return False
    return ctx.at_once(partial(stream.group, group.name)) is group


def _dead_before_start(
    ctx: Context, cron: Cron, group: Group
) -> Generator[int, None, dict[bytes, EntryID]]:
    """Find the dead last runs from before a restart, which keeps only their times.

    Such a letter has that time in its ID, and the schedule's fields.
    """
    unknown: dict[int, dict[tuple[bytes, ...], bytes]] = {}  # Names by time and fields.
    for job in list(cron.jobs.values()):
        if job.last_ms and job.name not in cron.last_ids:
            stamp = [job.stamp] if job.stamp else []
            fields = (*decode_fields(job.entry), *stamp)
            unknown.setdefault(job.last_ms, {})[fields] = job.name
            yield 1 + len(job.entry) // UNIT_BYTES
    found: dict[bytes, EntryID] = {}
    for last_ms, names in unknown.items():
        if not _load(ctx, group):
            break
        letters = group.dead_letters.between(last_ms << 64, last_ms << 64 | SEQ_MAX)
        for letter in list(islice(letters, JOBS_MAX)):
            if not exists(ctx, cron.stream):
                break
            if entry := ctx.at_once(partial(cron.stream.entry, letter.id)):
                fields = tuple(decode_fields(entry))
                name = names.get(fields, names.get(fields[:-1]))  # Or less its stamp.
                if name is not None:
                    found[name] = letter.id
            yield _LOAD_WORK
    return found

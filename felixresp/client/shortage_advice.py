"""Say what is full and what helps, in the same words for the tools and the workers."""

from __future__ import annotations

import math
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from felixresp.client.shortages import Shortage, StoreHealth
from felixresp.client.url import ServerUrl

_MIB = 2**20
_PARTS = {
    "results": "task results",
    "streams": "streams with their groups and dead letters",
    "lists": "lists",
    "other": "other keys",
}
_TITLES = {
    "maxmemory": "Memory is full",
    "disk": "The disk is full",
    "allocation": "The server is out of memory",
}
_REFUSED = "Commands that add data are refused, so queues may stop."
_NEXT_STEPS = {
    "disk": "Free or add disk space, or delete jobs. The server's log has the cause,"
    " which may also be a disk that is too slow.",
    "allocation": "Raise the memory limit of its process or container.",
}
_LARGEST_KEYS = "Find the largest keys", "--memkeys"


@dataclass(frozen=True, slots=True)
class Advice:
    title: str
    text: str
    commands: Sequence[tuple[str, str]]  # What each does, and its line for a shell.
    refuses_writes: bool = True


def advise(health: StoreHealth, url: ServerUrl) -> list[Advice]:
    """Return one piece of advice for each cause, with the fullest shard's figures."""
    by_cause = {
        cause: [one for one in health.full if one.cause == cause] for cause in _TITLES
    }

    checkpoints = []
    if shards := sum(health.checkpoint_errors.values()):
        # If checkpoints fail, the journal fills up, which the shard reports as a full
        # disk. Advise on the checkpoints then, not on the disk.
        if refuses := 0 < len(by_cause["disk"]) <= shards:
            del by_cause["disk"]
        error = min(health.checkpoint_errors)
        checkpoints.append(_checkpoint_advice(error, shards, refuses_writes=refuses))

    return [_advice(alike, url) for alike in by_cause.values() if alike] + checkpoints


def _checkpoint_advice(error: str, shards: int, *, refuses_writes: bool) -> Advice:
    title = "Checkpoints fail" + (f" in {shards} shards" if shards > 1 else "")
    error = "".join(char if char.isprintable() else " " for char in error)
    effect = _REFUSED if refuses_writes else "Writes go on until the journal is full."
    return Advice(title, f"{effect} The cause: {error}", (), refuses_writes)


def _advice(alike: Sequence[Shortage], url: ServerUrl) -> Advice:
    worst = max(alike, key=lambda shortage: shortage.used)
    title = _TITLES[worst.cause]
    if worst.shard is not None:
        title += f" in shard {worst.shard}"
    if len(alike) > 1:
        title += f" and {len(alike) - 1} more"

    if worst.cause == "maxmemory":
        text = f"{_usage(worst)} {_REFUSED}"
        remedies = list(_remedies(worst))
    else:
        text = f"{_REFUSED} {_NEXT_STEPS[worst.cause]}"
        remedies = [_LARGEST_KEYS]

    program = shlex.join(url.redis_cli(as_same_user=worst.may_configure))
    return Advice(title, text, [(why, f"{program} {args}") for why, args in remedies])


def _usage(full: Shortage) -> str:
    text = (
        f"The data takes {_size(full.used)}, and maxmemory is {_size(full.maxmemory)}"
    )
    shares = [
        f"{size / full.used:.0%} {_PARTS[name]}"
        for name, size in sorted(full.used_by.items(), key=lambda part: -part[1])
        if name in _PARTS and size * 100 >= full.used
    ]
    return f"{text}: {', '.join(shares)}." if shares else f"{text}."


def _remedies(full: Shortage) -> Iterator[tuple[str, str]]:
    results = full.used_by.get("results", 0)
    lists = full.used_by.get("lists", 0)
    if results * 20 >= full.maxmemory and not full.expire_results:
        yield "Let results expire early", "CONFIG SET maxmemory-expire-results yes"
    more = f"CONFIG SET maxmemory {math.ceil(full.used * 1.5 / _MIB)}mb"
    yield "Allow more, if the machine has it", more
    if full.used_by["other"] * 2 > full.used:
        if lists and full.protect_jobs:
            unprotect = "CONFIG SET maxmemory-protect-jobs no"
            yield "If workers of lists only pop and delete, let them", unprotect
        yield _LARGEST_KEYS


def _size(size_bytes: int) -> str:
    if size_bytes < _MIB:
        return f"{size_bytes:,} B"
    return f"{size_bytes / _MIB:,.1f} MiB"

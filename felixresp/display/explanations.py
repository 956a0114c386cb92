"""What became of an entry, and what holds up a group, in words: the same ones on a page
and in a terminal."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from felixresp.client.details import Attempt, EntryStory, Letter, Position
from felixresp.display.escaping import shown
from felixresp.display.formatting import age, moment

_EARLIEST_MS = 1_262_304_000_000  # In 2010 there was no stream.
_SETTLED = {
    "new": ("New", "The job has not been delivered yet."),
    "finished": ("Acknowledged", "The history of a finished job is not kept."),
}
_HOLDING_ALL = frozenset(("paused", "dead-letters"))  # Not even what was begun goes on.
_NEXT = "The next worker that polls gets the job"
# Each word that XEXPLAIN has for the end of an attempt.
_ENDS: Mapping[str, str] = {
    "standing": "In progress",
    "lapse": "Claim expired",
    "disconnect": "Worker disconnected",
    "silent": "Nacked unprocessed",
    "fail": "Failed",
    "fatal": "Failed permanently",
    "takeover": "Replaced by another claim",
    "reclaim": "Reclaimed by the worker",
    "removed": "Worker removed",
    "restart": "Server killed",
    "seek": "Group repositioned",
    "copy": "Group copied",
}


def entry_state(
    story: EntryStory,
    letter: Letter | None,
    attempts_max: int,
    now: int,
    blocked_by: Sequence[str] = (),
) -> tuple[str, str]:
    """A word or two, and why it is so. ``letter`` is its row in the list of dead
    letters, if it has one; ``attempts_max`` 0 is no bound; ``blocked_by`` is why its
    group hands out nothing."""
    if story.state in _SETTLED:
        return _SETTLED[story.state]
    if not story.present:
        listed = ", but still in the dead-letter queue" if letter else ""
        return "Deleted", f"The entry is no longer in the stream{listed}."
    if story.state == "dead":
        return "Dead", _death(story, letter, now)
    following = _attempt(story.attempts + 1, attempts_max)
    if story.state == "delayed":
        until = moment(story.until, now)
        return "Delayed", f"The job is delayed until {until}. Next is {following}."
    if story.state == "owed":
        goes_on = _HOLDING_ALL.isdisjoint(blocked_by)
        turn = _NEXT if goes_on else "The job goes first when delivery resumes"
        return "Awaiting redelivery", f"{turn}: {following}."
    return "In progress", _work(story, attempts_max, now)


def _death(story: EntryStory, letter: Letter | None, now: int) -> str:
    when = f" at {moment(letter.dead_at, now)}" if letter else ""
    reason = quoted(story.last_reason)
    if letter and letter.cause == "consumer":
        told = (
            f"{shown(letter.last_consumer)} failed the job permanently{when}{reason}."
        )
    else:
        told = f"Attempt {story.attempts}, the last one, ended{when}{reason}."
    return f"{told} It is not delivered again unless it is redriven."


def _work(story: EntryStory, attempts_max: int, now: int) -> str:
    lasted = story.history[-1].lasted if story.history else 0
    this = _attempt(story.attempts, attempts_max)
    told = f"{shown(story.consumer)} has held the job for {age(lasted)}: {this}."
    if not story.until:
        return told
    is_last = story.attempts == attempts_max
    then = "becomes a dead letter" if is_last else "is redelivered"
    return f"{told} Unless acknowledged by {moment(story.until, now)}, it {then}."


def _attempt(number: int, attempts_max: int) -> str:
    return (
        f"attempt {number} of {attempts_max}" if attempts_max else f"attempt {number}"
    )


def quoted(reason: bytes) -> str:
    """Behind what it explains."""
    return f": “{shown(reason)}”" if reason else ""


def attempt_end(attempt: Attempt) -> str:
    known = _ENDS.get(attempt.ended, attempt.ended.capitalize())
    return f"{known}{quoted(attempt.reason)}"


def holdup(
    entry: EntryStory, attempts_max: int, now: int, blocked_by: Sequence[str] = ()
) -> str:
    """What the position of a group waits for."""
    why = entry_state(entry, None, attempts_max, now, blocked_by)[1]
    return f"Oldest unfinished job: {shown(entry.id)}. {why}"


def finished_part(position: Position, now: int) -> str:
    """So much of the stream the group has behind it."""
    if position.cursor == position.tail:
        return "everything"
    if position.cursor == b"0-0":
        return "nothing yet"
    return f"everything up to {entry_time(position.cursor, now)}"


def entry_time(id_: bytes, now: int) -> str:
    """When an entry was added, or its ID if that is no time."""
    ms = int(id_.partition(b"-")[0] or b"0")
    return moment(ms, now) if _EARLIEST_MS < ms <= now + 1000 else shown(id_)

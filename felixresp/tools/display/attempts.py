"""Number a job's attempts, for the command line and the dashboard alike."""

from __future__ import annotations

from collections.abc import Sequence

from felixresp.tools.queries.details import Attempt, EntryStory


def deliveries(story: EntryStory) -> tuple[list[Attempt], list[Attempt]]:
    """Return the history's deliveries before the last redrive, and those since.

    The history also has requests to cancel, and the end of a job that no worker held.
    Those are left out.
    """
    held = [
        one
        for one in story.history
        if one.ended not in ("cancel", "kill") and (one.consumer or one.lasted)
    ]
    # A redrive resets the time of the first delivery, but keeps the history.
    since = [one for one in held if 0 < story.first_delivered <= one.began]
    return held[: len(held) - len(since)], since


def attempt_numbers(held: Sequence[Attempt], attempts: int) -> list[int]:
    """Number the deliveries that count as attempts, and give the others 0. The count
    goes backwards, because the oldest may be missing."""
    numbers = []
    for one in reversed(held):
        counts = attempts > 0 and one.ended not in ("silent", "suspend")
        numbers.append(attempts if counts else 0)
        attempts -= counts
    return numbers[::-1]


def numbered(story: EntryStory) -> list[tuple[int, Attempt]]:
    """Return ``story.attempted``, each with its attempt number. The number is 0 for a
    run that the worker returned without a failure, and for one before the last
    redrive."""
    _, since = deliveries(story)
    # Key by identity, because two quick attempts can compare equal.
    numbers = dict(
        zip(map(id, since), attempt_numbers(since, story.attempts), strict=True)
    )
    return [(numbers.get(id(one), 0), one) for one in story.attempted]

"""The rows of a job's timeline: its wait, attempts, steps and open children."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import zip_longest
from typing import NamedTuple

from felixresp.text.escaping import printable, reason_line
from felixresp.text.formatting import age, number, period
from felixresp.tools.display.attempts import attempt_numbers, deliveries
from felixresp.tools.display.explanations import attempt_end, enqueued_at
from felixresp.tools.display.steps import step_kind
from felixresp.tools.queries.details import Attempt, EntryStory, Letter
from felixresp.tools.queries.jobs import SUCCEEDED, Job
from felixresp.tools.queries.steps import Child, Step, Steps
from felixresp.tools.web.widgets.time_axis import TimeAxis

# How many of a job's deliveries the server keeps, besides the one that is running.
_DELIVERIES_KEPT = 16
# A job that died this long or longer after its last attempt ended did not die of that
# attempt.
_AT_ONCE_MS = 1000
_WAITED = "Waited for a worker"
# The states of XEXPLAIN that the pages call by another name.
_STATES = {
    "new": "waiting",
    "owed": "waiting",
    "claimed": "running",
    "reserved": "running",
    "delayed": "retrying",
}
# The state to draw a delivery in, by its outcome. Any other outcome is a failure.
_ENDS = {"standing": "running", "suspend": "suspended", "silent": "waiting"}


class Bar(NamedTuple):
    began: int
    ended: int
    state: str
    is_wait: bool = False


@dataclass(frozen=True, slots=True)
class Row:
    state: str  # Decides the row's colour and icon.
    title: str
    began: int = 0  # 0 if unknown.
    lasted: int | None = None
    bars: Sequence[Bar] = ()
    aside: str = ""  # Beside the title.
    outcome: str = ""  # Below the title.
    reason: bytes = b""  # The whole error.
    child: Child | None = None


@dataclass(slots=True)
class Timeline:
    ended: int
    is_over: bool  # The timeline ends with the job's death or success, and not now.
    parts: dict[str, list[Row]] = field(default_factory=dict)  # By their headings.
    notes: list[str] = field(default_factory=list)  # What the timeline leaves out.

    @property
    def rows(self) -> list[Row]:
        return [row for rows in self.parts.values() for row in rows]

    @property
    def axis(self) -> TimeAxis:
        starts = (bar.began for row in self.rows for bar in row.bars)
        return TimeAxis(min([self.ended, *starts]), self.ended)


def span_text(ms: int) -> str:
    return period(max(ms, 0)) if ms < 1000 else age(ms)


def state_of(story: EntryStory) -> str:
    return _STATES.get(story.state, story.state)


def job_timeline(
    story: EntryStory,
    letter: Letter | None,
    steps: Steps,
    children: Mapping[int, EntryStory],
    now: int,
) -> Timeline:
    """Build a job's timeline. ``children`` has the stories of some children, by their
    positions."""
    timeline = _own_timeline(story, letter, steps.latest, now)
    suspensions = (one for one in story.history if one.ended == "suspend")
    if any(one.began != story.first_delivered for one in suspensions):
        timeline.notes.append(
            "Of the runs that ended suspended, only the last is kept."
        )

    heading = "Steps, each until the next began"
    if steps.count > len(steps.latest):
        heading += f": the last {len(steps.latest)} of {number(steps.count)}"
    rows = timeline.parts[heading] = []

    for step, following in zip_longest(steps.latest, steps.latest[1:]):
        rows.append(_step_row(step, following, state_of(story), timeline.ended))
        if steps.join and steps.join.step == step.name:
            if not steps.join.has_failed:
                ended = f"{number(steps.join.ended)} ended"
                rows[-1] = replace(rows[-1], aside=f"{step_kind(step)}, {ended}")
            rows += (
                _child_row(child, children.get(child.position), now)
                for child in steps.join.children
            )
    return timeline


def record_timeline(job: Job, now: int) -> Timeline:
    """Build a succeeded job's timeline. Its record has only the times of the first
    delivery since a redrive, and of the success."""
    timeline = Timeline(job.since, is_over=True)
    text = job.field(b"delivered")[:20]
    delivered = int(text) if text.isdigit() else 0
    if not 0 < delivered <= job.since:
        return timeline

    rows = timeline.parts[""] = []
    title = "First delivery to success"
    if job.field(b"redriven"):
        title = "Redelivery to success"
        timeline.notes.append("A record keeps no times from before the last redrive.")
    elif enqueued := enqueued_at(job.id, now):
        # If 0.7.0 stored the record, the job may have been a dead letter meanwhile.
        wait = Bar(enqueued, delivered, "waiting", is_wait=True)
        rows.append(_row("Until this delivery", wait))

    has_waits = job.attempts > 1 or job.field(b"steps")
    row = _row(title, Bar(delivered, job.since, SUCCEEDED))
    rows.append(replace(row, aside="with its waits" if has_waits else ""))
    return timeline


def _row(title: str, bar: Bar) -> Row:
    return Row(bar.state, title, bar.began, bar.ended - bar.began, [bar])


def _own_timeline(
    story: EntryStory, letter: Letter | None, steps: Sequence[Step], now: int
) -> Timeline:
    """Lay out the first wait and the deliveries."""
    earlier, since = deliveries(story)
    is_dead = story.state == "dead"
    ends = [one.began + one.lasted for one in story.history]
    died = letter.dead_at if letter else max(ends, default=now)
    timeline = Timeline(died if is_dead else max([now, *ends]), is_over=is_dead)

    numbers = attempt_numbers(since, story.attempts)
    rows = _delivery_rows(since, numbers, steps)
    if rows:
        rows[-1] = _with_death_or_wait(rows[-1], story, timeline.ended)

    missing = story.attempts - sum(map(bool, numbers))
    is_full = sum(one.ended != "standing" for one in story.history) >= _DELIVERIES_KEPT
    if is_full:
        timeline.notes.append(f"Only the last {_DELIVERIES_KEPT} deliveries are kept.")
    if missing:
        which = f"Attempts 1 to {missing} are" if missing > 1 else "Attempt 1 is"
        timeline.notes.append(f"{which} not shown.")

    first = [] if is_full else _first_wait(story, letter, timeline.ended, now)
    if earlier:
        before = _delivery_rows(earlier, [0] * len(earlier), steps)
        timeline.parts["Before the last redrive"] = first + before
        timeline.parts["Since the last redrive"] = rows
    else:
        timeline.parts[""] = first + rows
    return timeline


def _with_death_or_wait(last: Row, story: EntryStory, ended: int) -> Row:
    """Add what followed the last delivery: the job's death, or a wait."""
    (bar,) = last.bars
    if last.state == "running":
        return last
    is_dead = story.state == "dead"
    if is_dead and last.state == "retrying" and ended - bar.ended < _AT_ONCE_MS:
        return replace(last, state="dead", bars=[bar._replace(state="dead")])
    state = last.state if is_dead else state_of(story)
    return replace(last, bars=[bar, Bar(bar.ended, ended, state, is_wait=True)])


def _first_wait(
    story: EntryStory, letter: Letter | None, ended: int, now: int
) -> list[Row]:
    """Return the row of the wait for the first delivery, if its ends are known."""
    enqueued = enqueued_at(story.id, now)
    earlier, _ = deliveries(story)
    if not enqueued or story.state in ("finished", "absent"):
        return []

    if story.state in ("scheduled", "new"):
        title = (
            "Waits for a worker" if story.state == "new" else "Waits until it is due"
        )
        return [_row(title, Bar(enqueued, now, state_of(story), is_wait=True))]

    if earlier:
        # The first run is not kept if it ended suspended, and a later one did too.
        is_known = all(one.ended != "suspend" for one in story.history)
        delivered = earlier[0].began if is_known else 0
    elif letter and letter.redriven:
        delivered = 0
    else:
        delivered = story.first_delivered or (ended if letter else 0)

    bar = Bar(enqueued, delivered, "waiting", is_wait=True)
    return [_row(_WAITED, bar)] if delivered else []


def _delivery_rows(
    held: Sequence[Attempt], numbers: Sequence[int], steps: Sequence[Step]
) -> list[Row]:
    rows = []
    for one, count, following in zip_longest(held, numbers, held[1:]):
        state, ended = _ENDS.get(one.ended, "retrying"), one.began + one.lasted
        bars = [Bar(one.began, ended, "running" if one.ended in _ENDS else state)]
        aside = printable(one.consumer)

        # Draw the gap until the next run as a wait, unless a step began in it: that was
        # done by a run which is no longer kept.
        until = following.began if following else ended
        if until > ended and not any(ended < step.at < until for step in steps):
            bars.append(Bar(ended, until, state, is_wait=True))
            aside += f", next after {span_text(until - ended)}"

        title = "Earlier attempt" if one.ended not in _ENDS else "Run"
        title = f"Attempt {count}" if count else title
        outcome = attempt_end(one)
        rows.append(
            Row(state, title, one.began, one.lasted, bars, aside, outcome, one.reason)
        )
    return rows


def _step_row(step: Step, following: Step | None, job_state: str, ended: int) -> Row:
    """Build a step's row. Its end is not stored, so it lasts until the next step
    begins, and the last one has no length once it has ended."""
    is_wait = step.kind != "step"
    if step.has_ended or step.error is not None:
        state, word = (SUCCEEDED, "done") if step.error is None else ("dead", "failed")
        until = following.at if following else None
    else:
        state, word, until = job_state, "not ended", ended
        is_wait |= job_state != "running"

    return Row(
        state,
        printable(step.name),
        step.at,
        None if until is None else until - step.at,
        [Bar(step.at, until or step.at, state, is_wait)],
        f"{step_kind(step)}, {word}",
        reason_line(step.error or b""),
    )


def _child_row(child: Child, story: EntryStory | None, now: int) -> Row:
    """Put a child's wait and attempts into one row."""
    job = child.job
    began, bars, lasted = enqueued_at(job.id, now), [], None
    if story:
        own = _own_timeline(story, None, (), now)
        bars = [bar for row in own.rows for bar in row.bars]
        lasted = own.ended - began if began and bars else None
    return Row(job.state, "", began, lasted, bars, child=child)

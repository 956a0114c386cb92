"""What is wrong with a queue, in words: the same ones on a page and in a terminal."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum

from felixresp.client.overview import Group, Overview, Stream
from felixresp.display.formatting import age, counted, moment, number, rate


class Tone(Enum):
    """How much a state asks for; the value is its class in the page's style sheet."""

    BAD = "bad"  # Nothing moves until a person acts.
    WARN = "warn"
    HOLD = "hold"
    OK = "ok"
    IDLE = "idle"


class Step(Enum):
    """What helps next; the value is what a button says."""

    LETTERS = "Dead letters"
    WHY = "Details"
    WORKERS = "Workers"
    RESUME = "Resume…"


@dataclass(frozen=True, slots=True)
class Look:
    """How a state is shown: never by a colour alone."""

    tone: Tone
    word: str
    step: Step | None = None

    @property
    def sign(self) -> str:
        """One column wide."""
        return _SIGNS[self.tone]


@dataclass(frozen=True, slots=True)
class Finding:
    """What there is to say of a group."""

    stream: Stream
    group: Group
    look: Look
    sentence: str


_SIGNS = {
    Tone.BAD: "■",
    Tone.WARN: "▲",
    Tone.HOLD: "‖",
    Tone.OK: "●",
    Tone.IDLE: " ",
}
LOOKS: Mapping[str, Look] = {
    "full": Look(Tone.BAD, "DLQ full", Step.LETTERS),
    "stuck": Look(Tone.BAD, "Stalled", Step.WHY),
    "unread": Look(Tone.BAD, "No workers", Step.WORKERS),
    "behind": Look(Tone.WARN, "Falling behind", Step.WHY),
    "cap": Look(Tone.WARN, "At limit", Step.WORKERS),
    "dying": Look(Tone.WARN, "New dead letters", Step.LETTERS),
    "paused": Look(Tone.HOLD, "Paused", Step.RESUME),
    "runs": Look(Tone.OK, "Active"),
    "idle": Look(Tone.IDLE, "Idle"),
}
_PACES = ((1, "second"), (60, "minute"), (3600, "hour"))


def look(state: str) -> Look:
    """One that only a later server knows is shown by its name."""
    return LOOKS.get(state) or Look(Tone.WARN, state.capitalize(), Step.WHY)


def needs_look(group: Group) -> bool:
    """As the server counts them."""
    if group.state == "paused":
        return group.waiting > 0
    return look(group.state).tone not in (Tone.OK, Tone.IDLE)


def finding(stream: Stream, group: Group, now: int, reason: str = "") -> Finding:
    """For ``reason`` see ``sentence``."""
    told = sentence(stream, group, now, reason)
    return Finding(stream, group, look(group.state), told)


def findings(overview: Overview) -> Sequence[Finding]:
    """The worst first, as many as were asked for."""
    return [
        finding(stream, stream.groups[0], overview.now)
        for stream in overview.worst
        if stream.groups and needs_look(stream.groups[0])
    ]


def headline(overview: Overview) -> str:
    """What one wants to know first."""
    if not overview.streams:
        return "No queues yet"
    if overview.streams == 1:
        return (
            "1 queue needs attention" if overview.to_look_at else "1 queue is healthy"
        )
    queues = counted(overview.streams, "queue")
    if not overview.to_look_at:
        return f"All {queues} are healthy"
    verb = "needs" if overview.to_look_at == 1 else "need"
    return f"{number(overview.to_look_at)} of {queues} {verb} attention"


def sentence(stream: Stream, group: Group, now: int, reason: str = "") -> str:
    """What is wrong, with the figures that show it. ``reason`` is the one that the dead
    letters of the last hour have most often, as it may be shown, if that is known."""
    tell = _SENTENCES.get(group.state)
    told = tell(stream, group, now) if tell else _amounts(group)
    if group.state == "dying" and reason:
        return f"{told} Top reason: “{reason}”."
    return told


def _full(_stream: Stream, group: Group, _now: int) -> str:
    letters = counted(group.dead_letters, "dead letter")
    return (
        f"{letters}, the limit. Delivery stops until some are redriven or discarded."
        f"{_and_waiting(group)}"
    )


def _stuck(_stream: Stream, group: Group, _now: int) -> str:
    return (
        "Too many jobs were acknowledged out of order. No new jobs are delivered until"
        f" the oldest unfinished one is done.{_and_waiting(group)}"
    )


def _unread(_stream: Stream, group: Group, now: int) -> str:
    since = moment(group.last_poll, now) if group.last_poll else "the server started"
    return f"No worker has polled since {since}. {_waiting(group)}."


def _behind(stream: Stream, group: Group, _now: int) -> str:
    added, finished = stream.added_rate, group.finished_rate
    return f"{paces(added, finished)}.{_and_waiting(group)}"


def _cap(_stream: Stream, group: Group, now: int) -> str:
    held = f"{counted(group.in_work, 'job')} in progress"
    if group.delayed:
        held += f" and {number(group.delayed)} delayed"
    oldest = f" The oldest was enqueued at {moment(now - group.oldest, now)}."
    return f"{held}, the max-in-flight limit.{oldest if group.oldest else ''}"


def _dying(_stream: Stream, group: Group, _now: int) -> str:
    return f"{counted(group.dead_hour, 'dead letter')} in the last hour."


def _paused(_stream: Stream, group: Group, _now: int) -> str:
    if not group.waiting:
        return "No jobs are waiting."
    oldest = f", the oldest for {age(group.oldest)}" if group.oldest else ""
    return f"{_waiting(group)}{oldest}."


_SENTENCES: Mapping[str, Callable[[Stream, Group, int], str]] = {
    "full": _full,
    "stuck": _stuck,
    "unread": _unread,
    "behind": _behind,
    "cap": _cap,
    "dying": _dying,
    "paused": _paused,
}


def paces(added: float, finished: float) -> str:
    """Both rates in the smallest unit that shows them."""
    least = min(one for one in (added, finished, 1.0) if one > 0)
    seconds, name = next((pace for pace in _PACES if least * pace[0] >= 1), _PACES[-1])
    return (
        f"{rate(added * seconds)} enqueued and {rate(finished * seconds)} acknowledged"
        f" per {name}"
    )


def _waiting(group: Group) -> str:
    return f"{counted(group.waiting, 'job is', 'jobs are')} waiting"


def _and_waiting(group: Group) -> str:
    return f" {_waiting(group)}." if group.waiting else ""


def _amounts(group: Group) -> str:
    if not group.waiting and not group.in_work:
        return "No jobs are waiting."
    return (
        f"{counted(group.waiting, 'job')} waiting, {number(group.in_work)} in progress."
    )

"""What the driver records, and the oracle reads.

Jobs and steps have paths: "root/gather2.1/step5" is a step of the second child in the
join "gather2" of the first job.
"""

from __future__ import annotations

from dataclasses import dataclass

ROOT = "root"


class EffectFailed(Exception):
    """Like many real exceptions, it cannot be rebuilt from its ``args``."""

    def __init__(self, step: str, number: int) -> None:
        super().__init__(f"{step} failed")
        self.number = number


class Declined(EffectFailed): ...


class Unavailable(EffectFailed): ...


@dataclass(frozen=True)
class Effect:
    """A step's function has run. No two calls have the same outcome."""

    step: str
    number: int  # Counts the calls for this step.
    error: type[EffectFailed] | None
    seen: str  # The results and exceptions that its task had seen by then.

    def outcome(self) -> str:
        name = self.step.rpartition("/")[2]
        if self.error:
            raise self.error(name, self.number)
        return f"{name}#{self.number}"

    def __str__(self) -> str:
        end = f"raises {self.error.__name__}" if self.error else "returns"
        return f"{self.step}#{self.number} {end}, after [{self.seen}]"


@dataclass(frozen=True)
class Started:
    """A run begins."""

    job: str
    attempt: int


@dataclass(frozen=True)
class Waiting:
    """A job is suspended in a sleep, or for a signal."""

    step: str


@dataclass(frozen=True)
class Failed:
    """A run has ended with an exception."""

    job: str
    error: str  # The name of its class.
    attempt: int
    is_dead: bool


@dataclass(frozen=True)
class Done:
    """A job has succeeded, and has told its parent."""

    job: str


@dataclass(frozen=True)
class Killed:
    job: str
    where: str
    last_step: str | None  # Of this run. Its outcome may not have been stored.


@dataclass(frozen=True)
class Cancelled:
    """The first job is cancelled."""

    running: str | None  # This job may be just about to call a step's function.


@dataclass(frozen=True)
class Idle:
    """No job is left to run. The status and the result are those of the first."""

    status: str
    result: str | None
    is_last: bool = False  # No effect fails any more, and redrives change nothing.


# A string is a note for the reader.
Event = Started | Effect | Waiting | Failed | Done | Killed | Cancelled | Idle | str

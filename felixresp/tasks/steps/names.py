"""The names of one run's steps. Each is used once, unless its step has just raised."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container

from felixresp.tasks.steps.checks import check_name
from felixresp.tasks.steps.concurrency import (
    Caller,
    current_caller,
    current_step,
    is_joined,
)


class StepNames:
    """Checks that the names of a run's steps are unique. Not thread-safe."""

    def __init__(self) -> None:
        # The steps' names, in the order of their calls.
        self.used: dict[str, None] = {}
        self._nested: dict[str, list[str]] = defaultdict(list)  # By the outer step.
        self._outer: dict[str, str] = {}  # Each nested step's outer step.
        # The steps that may be called again, with their callers, and the reverse.
        self._callers: dict[str, Caller] = {}
        self._raised: dict[Caller, str] = {}

    def use(self, name: str) -> None:
        """Note that the calling code begins a step. Raises StepError."""
        check_name(name, self.used)
        self.used[name] = None
        if outer := current_step.get():
            self._nested[outer].append(name)
            self._outer[name] = outer
        if self._raised:
            self.close(self._raised.get(current_caller(), ""))

    def with_outer_steps(self, name: str) -> list[str]:
        """Return the step, the one in which it is nested, and so on."""
        steps = []
        while name:
            steps.append(name)
            name = self._outer.get(name, "")
        return steps

    def note_raised(self, name: str) -> None:
        caller = current_caller()
        # A step nested in this one may have raised just before.
        self.close(self._raised.get(caller, ""))
        self._raised[caller] = name
        self._callers[name] = caller

    def close(self, name: str) -> None:
        """Note that the task has gone on from this step's failure."""
        if caller := self._callers.pop(name, None):
            del self._raised[caller]

    def release(self, name: str, running: Container[str]) -> set[str]:
        """If the step has just raised, free its name and those of the steps within it.
        Return them."""
        caller = self._callers.get(name) if isinstance(name, str) else None
        # ``to_thread`` and ``asyncio.wait_for`` start another caller for each try.
        if not (caller and (caller is current_caller() or is_joined(caller))):
            return set()

        released = set()
        unseen = [name]
        while unseen:
            if (step := unseen.pop()) not in running:
                released.add(step)
                self.used.pop(step, None)
                self._outer.pop(step, None)
                self.close(step)
                unseen += self._nested.pop(step, ())
        return released

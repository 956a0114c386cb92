"""Make a replayed failure take the same ``except`` as in the run that stored it.

Its class may come into being only when code names it, as under ``lazy import`` or in
boto3's ``client.exceptions``. A replayed step has not run, and so has not made it.
"""

from __future__ import annotations

import asyncio
import dis
import sys
import threading
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache
from types import CodeType, FrameType
from typing import Any

from felixresp.tasks.errors import StepError
from felixresp.tasks.steps.concurrency import Caller
from felixresp.tasks.steps.failures.classes import loaded_classes
from felixresp.tasks.steps.failures.clauses import is_library, stack_of

type _Names = tuple[tuple[str, str], ...]


def load_caught_classes(starters: Iterable[object]) -> None:
    """Evaluate the names in the ``except`` clauses of the code that leads to a step:
    of the calling functions, and of those that have started their branch."""
    frames = list(stack_of(sys._getframe()))
    for starter in starters:
        frames += _frames_of(starter)

    for frame in frames:
        if not is_library(frame):
            for name in _caught_names(frame.f_code):
                with suppress(Exception):  # A variable may have no value yet.
                    eval(name, frame.f_globals, frame.f_locals)


def _frames_of(starter: object) -> Iterator[FrameType]:
    """Yield the frames of an asyncio task, a coroutine, a thread or a pool's call."""
    awaited: Any = starter.get_coro() if isinstance(starter, asyncio.Task) else starter
    while frame := getattr(awaited, "cr_frame", None):
        yield frame
        awaited = awaited.cr_await

    thread = getattr(starter, "thread", starter)
    if isinstance(thread, threading.Thread) and thread.ident:
        yield from stack_of(sys._current_frames().get(thread.ident))


@lru_cache(1024)
def _caught_names(code: CodeType) -> list[CodeType]:
    """Compile the dotted names that the code's ``except`` clauses match against."""
    caught: list[str] = []
    names: list[str] = []  # The names that the latest instructions have loaded.
    for one in dis.get_instructions(code):
        if one.opname == "LOAD_ATTR" and names:
            names[-1] += f".{one.argval}"
        elif one.opname.startswith(("LOAD_GLOBAL", "LOAD_FAST", "LOAD_DEREF")):
            # One instruction may load two variables.
            names += [one.argval] if isinstance(one.argval, str) else one.argval
        elif one.opname not in ("BUILD_TUPLE", "EXTENDED_ARG"):
            caught += names if one.opname.endswith("_MATCH") else []
            names = []
    return [compile(name, "<except>", "eval") for name in caught]


@dataclass(slots=True)
class _Replayed:
    step: str
    classes: set[type]  # The matching classes that were loaded at the replay.
    was_missing: bool  # Whether the exception's own class was not loaded then.
    callers: set[Caller] = field(default_factory=set)


class LateClasses:
    """Notices a class that has appeared only after its exception was replayed.

    The code that named it, as in ``isinstance``, has then got a wrong answer.
    """

    def __init__(self) -> None:
        self._replayed: dict[_Names, _Replayed] = {}

    def watch(self, step: str, data: Mapping[str, Any], callers: list[Caller]) -> None:
        """Note that the stored data of an exception is about to be replayed."""
        names = tuple(map(tuple, data["class"]))
        if not (replayed := self._replayed.get(names)):
            is_missing = not loaded_classes(names, Exception)
            new = _Replayed(step, _loaded(names), is_missing)
            replayed = self._replayed.setdefault(names, new)
        replayed.callers.update(callers)

        _, members = data.get("group", ("", ()))
        for member in members:
            self.watch(step, member, callers)

    def check(self, *, is_on_known_path: bool = False) -> None:
        """Raise StepError if a class has appeared.

        The run is on a known path if an earlier run has begun its next step too.
        """
        for names, replayed in self._replayed.copy().items():
            # Other jobs may make a class anew all the time, as with each boto3 session.
            if is_on_known_path and not replayed.was_missing:
                continue
            if appeared := _loaded(names) - replayed.classes:
                name = min(f"{one.__module__}.{one.__qualname__}" for one in appeared)
                msg = (
                    f"the class {name} was loaded only after the failure of the step"
                    f" {replayed.step!r} was replayed, so this run may have taken"
                    " another path: name the class in an `except` clause around that"
                    " step, or load it before, and redrive the job"
                )
                raise StepError(msg)

    def note_step(self, caller: Caller, *, is_replayed_handler: bool) -> None:
        """Stop watching the failures that have reached this caller, since a step's
        function or unrelated code may load their classes. While a handler replays its
        steps, keep watching for a class that was missing."""
        for names, replayed in self._replayed.copy().items():
            is_kept = is_replayed_handler and replayed.was_missing
            if caller in replayed.callers and not is_kept:
                self._replayed.pop(names, None)


def _loaded(names: _Names) -> set[type]:
    """Return the loaded classes for an exception's own class and for its bases."""
    lineages = (names[start:] for start in range(len(names)))
    return {kind for one in lineages for kind in loaded_classes(one, Exception)}

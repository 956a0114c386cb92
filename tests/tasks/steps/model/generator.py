"""Write random workflows as Python source: the library reads their bytecode.

Each task collects the results and exceptions that it sees in ``seen``. It passes that
to steps, branches on it and returns it, so a replay that differs is noticed.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import count
from random import Random

from tests.tasks.steps.model.history import Declined, EffectFailed, Unavailable

HOUR_S = 3600
_QUEUES = "a", "b"
_NESTING_MAX = 3
_GENERATIONS_MAX = 2  # Children and grandchildren.
_CAUGHT = (
    "except Declined:",
    "except EffectFailed:",
    "except (EffectFailed, ChildFailed):",
    "except (ChildFailed, TimeoutError, Wrapped):",
)
_CATCH_ALL = "except Exception:", "except:"
_OWN_STEPS = "  # The steps of this clause: "


class Wrapped(Exception): ...


def caught() -> str:
    """Describe the exception that is being handled."""
    error = sys.exception()
    if isinstance(error, EffectFailed):
        return f"{type(error).__name__}({error}, {error.number})"
    return type(error).__name__


def joined(results: list[str | Exception]) -> str:
    return "|".join(one if isinstance(one, str) else "failed" for one in results)


class OnExit:
    """A context manager that calls a function at the end of its block."""

    def __init__(self, cleanup, function):
        self._cleanup, self._function = cleanup, function

    def __enter__(self): ...

    def __exit__(self, *_):
        with self._cleanup:
            self._function()

    async def __aenter__(self): ...

    async def __aexit__(self, *_):
        with self._cleanup:
            await self._function()


@dataclass(frozen=True)
class Program:
    source: str  # The first job is ``task0(ROOT)``.

    def steps_before_retry(self, line: int) -> set[str]:
        """Return the steps of the clause that ends with ``raise Retry`` in a line."""
        return set(self.source.splitlines()[line - 1].partition(_OWN_STEPS)[2].split())

    def load(self, **names):
        """Run the source, and return its first task. ``names`` are ``task``,
        ``current_job``, ``Retry``, ``ChildFailed``, ``Cleanup``, ``effect`` and
        ``aeffect``."""
        errors = Declined, EffectFailed, Unavailable, Wrapped
        for one in (*errors, OnExit, caught, joined, suppress):
            names[one.__name__] = one
        names["__name__"] = "workflow"
        exec(compile(self.source, "<workflow>", "exec"), names)
        return names["task0"]


def generate(random: Random) -> Program:
    writer = _Writer(
        random,
        statements_left=random.randint(3, 12),
        join_weight=random.choice([1, 8]),
        seen_rate=random.choice([0.1, 0.9]),
    )
    writer.task(generation=0)
    return Program("\n\n".join(writer.tasks))


@dataclass(frozen=True)
class _Place:
    """Where a statement stands."""

    is_async: bool
    generation: int
    nesting: int = 0
    indexes: str = ""  # Of the loops around it, as part of an f-string.
    jumps: tuple[str, ...] = ('return " ".join(seen)',)  # Those that are valid here.

    def method(self, name: str) -> str:
        return f"await job.a{name}" if self.is_async else f"job.{name}"

    def keyword(self, word: str) -> str:
        return f"async {word}" if self.is_async else word


@dataclass
class _Writer:
    """The methods for statements return lines."""

    random: Random
    statements_left: int
    join_weight: int
    seen_rate: float  # The share of statements that use ``seen``.
    tasks: list[str] = field(default_factory=list)
    steps: list[str] = field(default_factory=list)  # Without the indexes of loops.
    numbers: count = field(default_factory=count)

    def task(self, generation: int) -> str:
        """Write a task, and return its name."""
        name = f"task{next(self.numbers)}"
        place = _Place(self._chance(0.3), generation)
        queue, attempts = self.random.choice(_QUEUES), self.random.randint(1, 3)
        give_up = ", give_up_on=(Declined,)" if self._chance(0.4) else ""
        lines = [
            f'@task(queue="{queue}", max_attempts={attempts}{give_up})',
            f"{place.keyword('def')} {name}(me: str) -> str:",
            "    job, seen = current_job(), []",
            *self._block(place),
        ]
        while generation == 0 and self.statements_left > 0:
            lines += self._block(place)
        self.tasks.append("\n".join([*lines, '    return " ".join(seen)']))
        return name

    def _chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def _block(self, place: _Place) -> list[str]:
        inner = replace(place, nesting=place.nesting + 1)
        lines = self._statement(inner)
        while self.statements_left > 0 and self._chance(0.3):
            lines += self._statement(inner)
        return _indented(lines)

    def _statement(self, place: _Place) -> list[str]:
        self.statements_left -= 1
        weights = {self._step: 10, self._sleep: 1, self._wait_for: 1}
        if self.statements_left > 0 and place.generation < _GENERATIONS_MAX:
            weight = self.join_weight if place.nesting > 1 else 1
            weights |= {self._call: 2 * weight, self._gather: weight}
        if self.statements_left > 0 and place.nesting <= _NESTING_MAX:
            weights |= {self._try: 20 // place.nesting, self._guarded_undo: 2}
            weights |= {self._loop: 2, self._if: 1, self._function: 1}
            weights |= {self._suppress: 1, self._on_exit: 1}
        (write,) = self.random.choices(list(weights), list(weights.values()))
        return write(place)

    # --- steps and waits

    def _name(self, kind: str, place: _Place) -> str:
        name = f"{kind}{next(self.numbers)}"
        self.steps.append(name)
        return name + place.indexes

    def _is_without_seen(self) -> bool:
        return not self._chance(self.seen_rate)

    def _step_call(self, place: _Place, seen: str = "[]") -> str:
        name = self._name("step", place)
        effect = "aeffect" if place.is_async else "effect"
        return f'{place.method("step")}(f"{name}", {effect}, f"{{me}}/{name}", {seen})'

    def _step(self, place: _Place) -> list[str]:
        if self._is_without_seen():
            return [self._step_call(place)]
        return [f"seen.append({self._step_call(place, 'seen')})"]

    def _sleep(self, place: _Place) -> list[str]:
        return [f'{place.method("sleep")}(f"{self._name("sleep", place)}", {HOUR_S})']

    def _wait_for(self, place: _Place) -> list[str]:
        """Wait for a "signal", which comes in time, or for a "timeout"."""
        kind, hours = self.random.choice([("signal", 5000), ("timeout", 1)])
        arguments = f'f"{self._name(kind, place)}", str, timeout={hours * HOUR_S}'
        wait = f"{place.method('wait_for')}({arguments})"
        return [wait if self._is_without_seen() else f"seen.append({wait})"]

    def _call(self, place: _Place) -> list[str]:
        name = self._name("call", place)
        child = f'{self.task(place.generation + 1)}.prepare(f"{{me}}/{name}")'
        call = f'{place.method("call")}(f"{name}", {child})'
        return [call if self._is_without_seen() else f"seen.append({call})"]

    def _gather(self, place: _Place) -> list[str]:
        name = self._name("gather", place)
        child = f'{self.task(place.generation + 1)}.prepare(f"{{me}}/{name}.{{n}}")'
        option = ", return_exceptions=True" if self._chance(0.25) else ""
        return [
            f"calls = [{child} for n in range(2)]",
            f'seen.append(joined({place.method("gather")}(f"{name}", calls{option})))',
        ]

    # --- compound statements

    def _try(self, place: _Place) -> list[str]:
        lines = ["try:", *self._block(place)]
        clauses = self.random.sample(_CAUGHT, self.random.choice([0, 0, 1, 1, 2]))
        if self._chance(0.35):
            clauses.append(self.random.choice(_CATCH_ALL))
        for clause in clauses:
            lines += self._handler(clause, place)
        if clauses and self._chance(0.2):
            lines += ["else:", *self._block(place)]
        if not clauses or self._chance(0.25):
            inner = replace(place, jumps=())
            is_short = self._chance(0.5)
            block = _indented(self._step(inner)) if is_short else self._block(inner)
            return self._with_finally(lines, block)
        return lines

    def _with_finally(self, lines: list[str], block: list[str]) -> list[str]:
        """``Cleanup`` tells the plain function which exception passes through."""
        name = f"cleanup{next(self.numbers)}"
        cleanup = _indented([f"with {name}:", *block])
        return [f"{name} = Cleanup()", *lines, "finally:", *cleanup]

    def _handler(self, clause: str, place: _Place) -> list[str]:
        endings = ["pass", "pass", "raise", "raise Wrapped"]
        endings += "raise Retry", "raise Retry"
        if clause != "except:" and self._chance(0.5):
            name = f"error{next(self.numbers)}"
            clause = clause.replace(":", f" as {name}:")
            endings.append(f"raise Wrapped from {name}")
        start = len(self.steps)
        note = [] if self._is_without_seen() else ["    seen.append(caught())"]
        steps = self._block(place) if self._chance(0.7) else []
        ending = self.random.choice([*endings, *place.jumps])
        if ending == "raise Wrapped":
            ending += self.random.choice(["", " from None"])
        elif ending == "raise Retry":
            ending += _OWN_STEPS + " ".join(self.steps[start:])
        return [clause, *note, *steps, f"    {ending}"]

    def _guarded_undo(self, place: _Place) -> list[str]:
        flag = f"is_done{next(self.numbers)}"
        lines = [f"{flag} = False", "try:", *self._block(place), f"    {flag} = True"]
        undo = [f"if not {flag}:", *self._block(replace(place, jumps=()))]
        return self._with_finally(lines, _indented(undo))

    def _loop(self, place: _Place) -> list[str]:
        index = f"i{next(self.numbers)}"
        inner = replace(
            place,
            indexes=f"{place.indexes}-{{{index}}}",
            jumps=(*place.jumps, "break", "continue"),
        )
        return [f"for {index} in range(2):", *self._block(inner)]

    def _if(self, place: _Place) -> list[str]:
        then, otherwise = (self._block(place) for _ in range(2))
        return ['if sum("".join(seen).encode()) % 2:', *then, "else:", *otherwise]

    def _function(self, place: _Place) -> list[str]:
        name = f"helper{next(self.numbers)}"
        return [
            f"{place.keyword('def')} {name}():",
            *self._block(replace(place, jumps=("return",))),
            f"await {name}()" if place.is_async else f"{name}()",
        ]

    def _suppress(self, place: _Place) -> list[str]:
        return ["with suppress(Declined, ChildFailed):", *self._block(place)]

    def _on_exit(self, place: _Place) -> list[str]:
        body = self._block(place)
        step = self._step_call(place).removeprefix("await ")
        manager = f"OnExit(Cleanup(), lambda: {step})"
        return [f"{place.keyword('with')} {manager}:", *body]


def _indented(lines: list[str]) -> list[str]:
    return [f"    {line}" for line in lines]

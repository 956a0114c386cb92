"""Defining a task, a schedule or a hook evaluates no annotation.

This module has no ``from __future__ import annotations``, which would make them text.
"""

import inspect
from contextlib import contextmanager
from functools import cache, partial, wraps

import pytest

from felixresp.tasks import App
from felixresp.tasks.codec import signature


def decorated(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper


@pytest.fixture
def evaluated():
    return []


@pytest.fixture
def callables(evaluated):
    """Callables of each kind, which take up to three arguments."""

    def number():
        evaluated.append(True)
        return int

    def plain(a: number() = 0, /, b=1, c=2, *, d=3) -> number(): ...

    async def awaited(a: number() = 0, b=1, c=2): ...

    class Service:
        def __init__(self, a: number() = 0, b=1, c=2): ...
        def __call__(self, a: number() = 0, b=1, c=2): ...
        def method(self, a: number() = 0, b=1, c=2): ...
        @classmethod
        def of_class(cls, a: number() = 0, b=1, c=2): ...

    return {
        "plain": plain,
        "async": awaited,
        "decorated": decorated(decorated(plain)),
        "cached": cache(plain),
        "method": Service().method,
        "classmethod": Service.of_class,
        "decorated method": decorated(Service().method),
        "partial": partial(plain, d=4),
        "object": Service(),
        "class": Service,
        "task": App().task(plain),
    }


def test_a_task_or_schedule(callables, evaluated):
    for kind in callables.keys() - {"partial", "object", "class", "task"}:
        task = App().task(callables[kind])
        task.app.cron("@daily", key=True, unique=True)(task.using(priority=1))
        App().cron("@daily")(callables[kind])

    assert evaluated == []


def test_a_hook(callables, evaluated):
    app = App()

    @contextmanager
    def around(_: evaluated.append(True)):
        yield

    app.around_run(around)
    app.around_enqueue(around)
    for hook in callables.values():
        app.on_start(hook)
        app.on_stop(hook)
        app.on_failure(hook)

    assert evaluated == []


def test_the_parameters_are_those_that_inspect_finds(callables):
    for function in [*callables.values(), print]:
        expected = [
            one.replace(annotation=one.empty)
            for one in inspect.signature(function).parameters.values()
        ]
        assert list(signature(function).parameters.values()) == expected


def test_the_first_call_evaluates_them(callables, evaluated):
    callables["task"].prepare(1)

    assert evaluated

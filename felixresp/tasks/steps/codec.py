"""The result of a step, which may hold the jobs that the step has enqueued."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Any, get_args, get_origin

from felixresp.tasks.codec import RESULT, typed
from felixresp.tasks.codec.results import ResultCodec
from felixresp.tasks.job.job import Job, dump_handle, load_handle

if TYPE_CHECKING:
    from felixresp.tasks.app import App

_JOB = "Job"  # The name of Job among the stored types.
_ENQUEUES = frozenset({"enqueue", "aenqueue", "enqueue_many", "aenqueue_many"})
_DJANGO_TASKS_PREFIX = "django.tasks."
_RETURN_ID = "return its id, as lambda: task.enqueue(...).id does"
_OF_ANOTHER_APP = f"a job of another App cannot be stored; {_RETURN_ID}"
_OF_DJANGO = f"Django's TaskResult cannot be stored; {_RETURN_ID}"
_AMONG_CLASSES = (
    "a Job cannot be stored within or beside a class of yours; return it from a step of"
    " its own"
)


class StepCodec(ResultCodec):
    """Stores a job as its ID and what its handle knows, so a replay needs no search."""

    def __init__(self, function: Callable[..., object], name: str, app: App) -> None:
        super().__init__(function, name)
        self._app = app

    def check_result(self) -> None:
        """Also refuse an enqueue whose job cannot be stored, before it adds the job."""
        owner: Any = getattr(self._function, "__self__", None)
        if owner is not None and self._function.__name__ in _ENQUEUES:
            module = str(self._function.__module__)
            if module.startswith(_DJANGO_TASKS_PREFIX):
                raise self._refusal(RESULT, _OF_DJANGO)
            is_ours = module.startswith("felixresp.tasks.")
            if is_ours and getattr(owner, "app", owner) is not self._app:
                raise self._refusal(RESULT, _OF_ANOTHER_APP)
        super().check_result()

    def _hint(self, name: str) -> Any:
        """Return the annotation, or Any if it has jobs, which pydantic cannot load, and
        no other class that needs an annotation."""
        hint = super()._hint(name)
        if _is_task_result(get_origin(hint) or hint):
            raise self._refusal(RESULT, _OF_DJANGO)
        classes = set(_classes(hint))
        jobs = {kind for kind in classes if kind is Job or _is_task_result(kind)}
        if jobs and all(map(_needs_no_annotation, classes - jobs)):
            return Any
        return hint

    def _hint_problem(self, hint: Any, error: Exception) -> str:
        # Searching the error's text also finds a Job in a dataclass's field.
        if f"{Job.__module__}.{_JOB}" in str(error):
            return _AMONG_CLASSES
        return super()._hint_problem(hint, error)

    def _dump_other(self, value: object) -> tuple[Any, typed.Types]:
        if _is_task_result(type(value)):
            raise self._refusal(RESULT, _OF_DJANGO)
        if not isinstance(value, Job):
            return super()._dump_other(value)
        if value.task.app is not self._app:
            raise self._refusal(RESULT, _OF_ANOTHER_APP)
        return value.id, [_JOB, dump_handle(value)]

    def _load_other(self, data: Any, types: list[Any]) -> Any:
        if types[0] != _JOB:
            return super()._load_other(data, types)

        _, details = types
        task = self._app.find_task(details["task"])
        if task is None:
            problem = (
                f"it is a job of {details['task']!r}, which the app no longer has; keep"
                " a task of that name until its workflows have ended"
            )
            raise self._refusal(RESULT, problem)

        if task.queue_name != details["queue"]:
            task = replace(task, queue_name=details["queue"])
        return load_handle(task, data, details)


def _classes(hint: Any) -> Iterator[type]:
    """Yield the classes in an annotation, without the result types of its jobs."""
    kind = get_origin(hint) or hint
    if isinstance(kind, type):
        yield kind
    if not (kind is Job or _is_task_result(kind)):
        for inner in get_args(hint):
            yield from _classes(inner)


def _needs_no_annotation(kind: type) -> bool:
    """Tell whether a class is stored by its name, or is a form such as a union."""
    is_form = kind.__module__ in ("collections.abc", "types", "typing")
    return kind is object or is_form or typed.is_known(kind)


def _is_task_result(kind: object) -> bool:
    """Tell whether this is Django's TaskResult, without importing Django."""
    if not (isinstance(kind, type) and kind.__name__ == "TaskResult"):
        return False
    return kind.__module__.startswith(_DJANGO_TASKS_PREFIX)

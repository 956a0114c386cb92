"""Settings and tasks of a Django project."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import django
from django import tasks
from django.conf import settings
from django.db import connection

from felixresp.tasks import Retry, current_job

BACKEND = "felixresp.tasks.django.backend.FelixrespBackend"
settings.configure(
    INSTALLED_APPS=["felixresp.tasks.django"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    LOGGING_CONFIG=None,
    TIME_ZONE=None,  # Or Django sets TZ for all tests in this process.
    TASKS={
        "default": {
            "BACKEND": BACKEND,
            "QUEUES": ["default", "mail"],
            "OPTIONS": {
                "MAX_ATTEMPTS": 3,
                "QUEUE_SETTINGS": {"mail": {"partitions": 2}},
            },
        },
        "twin": {"BACKEND": BACKEND, "QUEUES": ["default", "mail"]},
        "immediate": {"BACKEND": "django.tasks.backends.immediate.ImmediateBackend"},
    },
)
django.setup()
statuses = []


@tasks.task
def add(a, b=0):
    with connection.cursor() as cursor:
        cursor.execute("SELECT %s + %s", (a, b))
        return cursor.fetchone()


@tasks.task(queue_name="mail")
async def greet(name):
    return f"hello {name}"


@tasks.task(takes_context=True)
def flaky(context, failures):
    statuses.append(flaky.get_result(context.task_result.id).status)
    if context.attempt <= failures:
        msg = f"attempt {context.attempt}"
        raise KeyError(msg)
    return context.attempt


@tasks.task(takes_context=True)
def told_to_wait(context, times):
    statuses.append(context.task_result.status)
    if len(statuses) <= times:
        raise Retry(30, counts=False)
    return context.attempt


@tasks.task
def count(counts, as_set=False):
    return set(counts) if as_set else {len(counts): counts}


@tasks.task
def unstorable(kind):
    cycle, nested = [], []
    cycle.append(cycle)
    for _ in range(300):
        nested = [nested]
    return {"surrogate": "\ud83d", "cycle": cycle, "nested": nested}[kind]


@tasks.task(takes_context=True)
def tick(context):
    return context.task_result.task.queue_name


@tasks.task(takes_context=True)
def greet_all(context, names):
    job = current_job()
    job.sleep("first", 100 * 86_400)
    calls = [greet.prepare(name) for name in names] + [flaky.prepare(len(names))]
    return [*job.gather("all", calls), context.attempt]


@tasks.task
async def approve():
    with suppress(BaseException):
        return await current_job().await_for("ok", bool, timeout=3600)


@tasks.task
async def hang():
    await asyncio.sleep(30)


@tasks.task(priority=5)
def urgent(): ...


@tasks.task
def job_id():
    return current_job().id


@tasks.task
async def count_ids():
    """Count the IDs of direct calls: in this job, and also in a pool."""
    ids = {current_job().id, job_id.call(), await job_id.acall()}
    calls = [job_id.call, lambda: asyncio.run(job_id.acall())]
    with ThreadPoolExecutor(1) as pool:
        return len(ids), len(ids | {pool.submit(call).result() for call in calls})


@tasks.task(backend="immediate", takes_context=True)
def guest(context):
    return context.task_result.task.backend


@tasks.task(backend="twin", takes_context=True)
def of_the_twin(context):
    return context.task_result.task.backend


def no_task():
    statuses.append("called")

"""Workflows that succeed with failed_steps="retry". In most, a step fails once."""
# ruff: noqa: ARG001, C416, RET503

import asyncio
import os
from concurrent.futures import ThreadPoolExecutor

from felixresp.tasks import App, Retry, current_job

app = App("unix:///nonexistent")
WORKFLOWS = {}
notes = []


def note(what) -> None:
    notes.append(str(what))


def flaky(what: str, attempts: int = 1) -> str:
    if current_job().attempt <= attempts:
        raise ConnectionError(what)
    note(what)
    return what


def workflow(function):
    WORKFLOWS[function.__name__] = app.task(max_attempts=4, backoff=0.05)(function)


@workflow
def control():
    return current_job().step("fetch", flaky, "fetch")


@workflow
def alert_and_raise():
    job = current_job()
    try:
        return job.step("fetch", flaky, "fetch")
    except ConnectionError:
        job.step("alert", note, "alert")
        raise


def _mails():
    job = current_job()
    failed = []
    for to in "abc":
        try:
            job.step(to, flaky, to, int(to == "b"))
        except ConnectionError as error:
            failed.append(error)
    return failed


@workflow
def rest_then_raise():
    if _mails():
        raise RuntimeError


@workflow
def rest_then_retry():
    if _mails():
        raise Retry(0.05)


@workflow
def rest_then_first():
    if failed := _mails():
        raise failed[0]


@workflow
def rest_then_retry_from():
    if failed := _mails():
        raise Retry(0.05) from failed[0]


@workflow
def fallback():
    job = current_job()
    try:
        return job.step("main", flaky, "main")
    except ConnectionError:
        return job.step("mirror", flaky, "mirror", 99)


@workflow
def three_quick_tries():
    job = current_job()
    for n in range(3):
        try:
            return job.step(f"try {n}", flaky, "fetch")
        except ConnectionError:
            if n == 2:
                raise


@workflow
def finally_plain():
    job = current_job()
    path = "x"
    try:
        return job.step("fetch", flaky, "fetch")
    finally:
        job.step("clean", note, path)


@workflow
def finally_if(keep: bool = False):
    job = current_job()
    try:
        return job.step("fetch", flaky, "fetch")
    finally:
        if not keep:
            job.step("clean", note, "clean")


@workflow
def finally_reassigned():
    job = current_job()
    path = "x"
    path = path.strip()
    try:
        return job.step("fetch", flaky, "fetch")
    finally:
        job.step("clean", note, path)


@workflow
def finally_or():
    job = current_job()
    try:
        return job.step("fetch", flaky, "fetch")
    finally:
        job.step("clean", note, os.environ.get("NOPE") or "x")


@workflow
def finally_any():
    job = current_job()
    try:
        return job.step("fetch", flaky, "fetch")
    finally:
        job.step("clean", note, tuple(x for x in "ab"))


@workflow
def finally_comp():
    job = current_job()
    try:
        return job.step("fetch", flaky, "fetch")
    finally:
        job.step("clean", note, [x for x in "ab"])


@workflow
async def finally_async():
    job = current_job()

    async def fetch():
        return flaky("fetch")

    async def clean():
        note("clean")

    try:
        return await job.astep("fetch", fetch)
    finally:
        await asyncio.sleep(0)
        await job.astep("clean", clean)


@workflow
def finally_with():
    job = current_job()
    try:
        return job.step("fetch", flaky, "fetch")
    finally:
        with open(os.devnull) as file:
            file.read()
        job.step("clean", note, "clean")


@workflow
async def agather_summary():
    job = current_job()

    async def fetch(to):
        return flaky(to, int(to == "b"))

    async def log():
        note("log")

    outcomes = await asyncio.gather(
        *(job.astep(to, fetch, to) for to in "abc"), return_exceptions=True
    )
    await job.astep("log", log)
    if any(isinstance(outcome, Exception) for outcome in outcomes):
        raise RuntimeError


@app.task
def key_of(n: int) -> str:
    return current_job().id


@workflow
def pool_ids():
    with ThreadPoolExecutor(2) as pool:
        assert len(set(pool.map(key_of, range(3)))) == 3

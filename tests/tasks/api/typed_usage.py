"""Checked by mypy, not run: an ignore comment that is not needed is an error."""

from collections.abc import Callable
from datetime import timedelta
from typing import Any, assert_type

from felixresp.tasks import App, JobFailed, Task, current_job

app = App()


@app.task(queue="mail", max_attempts=20, timeout=60)
def send(to: str, order: int) -> str:
    return f"{to} {order}"


@app.task
async def count(word: str) -> int:
    return len(word)


@app.cron("0 3 * * *")
@app.task
async def report() -> bytes:
    return b""


@app.cron("0 4 * * *")
def tidy() -> float:
    return 0


def annotated(task: Task[[str], int]) -> Task[[str], int]:
    return task.using(key="a")


async def call_directly() -> None:
    assert_type(send("ann", 17), str)
    assert_type(send.using(unique="a", unique_per="task")("ann", 17), str)
    assert_type(await count("a"), int)
    assert_type(await count.using(key="a")("a"), int)
    assert_type(await report(), bytes)
    assert_type(await report.enqueue().aresult(), bytes)
    assert_type(tidy(), float)
    assert_type(send.__name__ + send.__qualname__ + send.__module__, str)
    assert_type(annotated(count).enqueue("a").result(), int)
    tasks: list[Task[..., Any]] = [send, count, report]
    function: Callable[[str, int], str] = send
    print(tasks, function)
    send.using(unique_per="app")  # type: ignore[arg-type]


async def use() -> None:
    assert_type(send.enqueue("ann", order=17).result(), str)
    assert_type(await (await count.aenqueue("a")).aresult(), int)
    assert_type(app.enqueue_many([count.prepare("a")])[0].return_value, int)
    send.enqueue("ann", order="17")  # type: ignore[arg-type]
    send.using(run_after=timedelta(hours=1)).enqueue("ann")  # type: ignore[call-arg]
    await count.aenqueue(7)  # type: ignore[arg-type]
    send.using(run_after=60)  # type: ignore[arg-type]
    app.task(retries=3)  # type: ignore[call-overload]


async def with_a_key() -> None:
    key = app.key("mail", "ann")
    assert_type(key.status().waiting, int)
    assert_type((await key.astatus()).is_exact, bool)
    assert_type(await key.acancel(), int)
    key.limit(rate="10 1000")  # type: ignore[arg-type]


async def with_steps() -> None:
    job, calls = current_job(), [count.prepare("a")]
    assert_type(job.step("a", send, "ann", order=17), str)
    assert_type(await job.astep("a", count, "a"), int)
    assert_type(job.call("a", calls[0]), int)
    assert_type(await job.acall("a", calls[0]), int)
    assert_type(job.gather("a", calls), list[int])
    assert_type(await job.agather("a", calls), list[int])
    assert_type(job.gather("a", calls, return_exceptions=True), list[int | JobFailed])
    assert_type(job.wait_for("a", bool, timeout=timedelta(days=1)), bool)
    assert_type(await job.await_for("a", list[int], timeout=5), list[int])
    job.step("a", send, "ann", order="17")  # type: ignore[arg-type]
    job.sleep("a", "5")  # type: ignore[arg-type]

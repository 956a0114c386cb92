"""The application of test_tasks.py."""

from __future__ import annotations

from felixresp.tasks import App

app = App()
app.configure_queue("default", partitions=8)


@app.task
def add(a: int, b: int) -> int:
    return a + b


@app.task(max_attempts=1)
def fail() -> None:
    raise ValueError


@app.cron("0 3 1 1 *")
def yearly() -> None: ...

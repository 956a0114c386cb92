"""The application of the tests of permissions."""

from __future__ import annotations

import os
from datetime import timedelta

from felixresp.tasks import App, current_job

app = App()
app.configure_queue("mail", partitions=int(os.getenv("PARTITIONS", "1")))


@app.task(queue="mail", max_attempts=2, backoff=0)
def send(failures: int) -> int:
    if current_job().attempt <= failures:
        raise ConnectionError
    return failures


@app.task(queue="mail")
def remind() -> bool:
    return send.using(run_after=timedelta(hours=1)).enqueue(0).cancel()


@app.task(queue="mail")
def flow() -> int:
    job = current_job()
    job.set_progress(1)
    return job.call("send", send.prepare(0)) + job.wait_for("go", int, timeout=60)


@app.cron("0 3 1 1 *", queue="mail")
def yearly() -> None: ...

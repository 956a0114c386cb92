"""felixresp's empty task: see compare.py."""

import probe

from felixresp.tasks import App

app = App(probe.URL)
job = app.task(probe.async_job if probe.IS_ASYNC else probe.job)


def enqueue_batch(count: int) -> None:
    app.enqueue_many(job.prepare() for _ in range(count))


if __name__ == "__main__":
    probe.produce(job.enqueue, enqueue_batch)

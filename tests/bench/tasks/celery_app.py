"""Celery's empty task, without results: see compare.py and brokers.py."""

import os

import probe
from celery import Celery

app = Celery(broker=probe.URL)
if probe.URL.startswith("felixresp"):
    import felixresp.celery

    felixresp.celery.configure(app)
elif os.environ.get("BENCH_LATE_ACKS"):
    app.conf.task_acks_late = True
job = app.task(probe.job)

if __name__ == "__main__":
    probe.produce(job.delay)

"""Celery's empty task, without results: see compare.py."""

import probe
from celery import Celery

app = Celery(broker=probe.URL)
job = app.task(probe.job)

if __name__ == "__main__":
    probe.produce(job.delay)

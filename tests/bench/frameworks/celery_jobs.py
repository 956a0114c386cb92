"""Celery's empty jobs, without results: see jobs.py."""

import os
import sys
import warnings

import workers
from celery import Celery

warnings.filterwarnings("ignore", "You're running the worker with superuser")
app = Celery(broker=sys.argv[1])
task = app.task(workers.job)


def work() -> None:
    options = "--pool=solo --loglevel=ERROR --without-mingle --without-gossip"
    app.worker_main(["worker", *options.split(), f"--hostname={os.getpid()}"])


workers.serve(work, task.delay)

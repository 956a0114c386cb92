"""The Celery application, imported by main.py and by `celery -A tasks worker`. Redis is
broker and result backend."""

import os
import time

import harness as h
from celery import Celery

JOBS, RANKED, SLOW = (f"{name}-{h.RUN}" for name in ("jobs", "ranked", "slow"))
app = Celery("tasks", broker=h.URL, backend=h.URL)
app.conf.result_expires = 120
if os.environ.get("DEFAULT_NAMES"):  # For a user that is allowed only those.
    JOBS = app.conf.task_default_queue
else:
    app.conf.update(
        task_default_queue=JOBS,
        control_exchange="control-" + h.RUN,
        event_exchange="events-" + h.RUN,
        broker_transport_options={
            k: f"{k}-{h.RUN}"
            for k in ("unacked_key", "unacked_index_key", "unacked_mutex_key")
        },
    )


@app.task(autoretry_for=(RuntimeError,), default_retry_delay=1)
def work(i, not_before=0.0):
    return h.job(i, not_before)


@app.task
def add(a, b):
    return a + b


@app.task
def collect(values):
    h.mark("chord")
    return values


@app.task
def note(kind, value):
    h.mark(kind, value)


@app.task
def broken():
    msg = "always"
    raise ValueError(msg)


@app.task(acks_late=True)
def slow():
    h.mark("slow")
    if h.first_time("slow"):
        time.sleep(h.LIMIT)  # until the worker is killed
    return "second worker"

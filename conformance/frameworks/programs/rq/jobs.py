"""The functions that RQ's workers import."""

import time

import harness as h
from rq import get_current_job


def work(i, not_before=0.0):
    return h.job(i, not_before)


def note(kind, value):
    h.mark(kind, value)
    job = get_current_job()
    job.meta["noted"] = value
    job.save_meta()
    return value


def fails_once():
    if h.first_time("fails_once"):
        msg = "once"
        raise ValueError(msg)
    return "requeued"


def endless():
    h.mark("endless")
    time.sleep(h.LIMIT)

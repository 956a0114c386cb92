"""Celery, acknowledging after the job."""

import tally
from celery import Celery
from kombu.transport.redis import Transport

app = Celery("jobs", broker=tally.URL)
app.conf.task_acks_late = True
app.conf.broker_transport_options = {
    "visibility_timeout": 10,
    "unacked_restore_interval": 1,
    "unacked_restore_throttle": 1,
    "unacked_mutex_expire": 5,
}
work = app.task(name="work")(tally.work)
deliver = Transport._deliver


def note_and_deliver(transport, message, queue):
    """kombu pops a job, and only then saves it as unacknowledged."""
    if message["headers"].get("task") == "work":
        tally.note("popped", message["headers"]["argsrepr"].strip("(,)"))
    deliver(transport, message, queue)


Transport._deliver = note_and_deliver
tally.main(work.delay, lambda: app.worker_main(["worker", "--concurrency=2"]))

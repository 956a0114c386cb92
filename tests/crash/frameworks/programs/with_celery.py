"""Celery, acknowledging after the job."""

import tally
from celery import Celery
from kombu.transport.redis import QoS

app = Celery("jobs", broker=tally.URL)
app.conf.task_acks_late = True
app.conf.broker_transport_options = {
    "visibility_timeout": 10,
    "unacked_restore_interval": 1,
    "unacked_restore_throttle": 1,
    "unacked_mutex_expire": 5,
}
work = app.task(name="work")(tally.work)
save = QoS.append


def save_or_note(qos, message, tag):
    """kombu pops a job, and only then saves it as unacknowledged."""
    try:
        save(qos, message, tag)
    except Exception:
        tally.note("dropped", message.headers["argsrepr"].strip("(,)"))
        raise


QoS.append = save_or_note
tally.main(work.delay, lambda: app.worker_main(["worker", "--concurrency=2"]))

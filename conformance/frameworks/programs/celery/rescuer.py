"""The same application, for a worker that looks each second for jobs that have been
unacknowledged for a second."""

from tasks import app

app.conf.broker_transport_options.update(
    visibility_timeout=1, unacked_restore_interval=1, unacked_restore_throttle=1
)

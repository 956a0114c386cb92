"""The application of test_kills.py."""

from __future__ import annotations

from felixresp.tasks import App

app = App(enqueue_timeout=60)
# Without durable claims, a crash redelivers at once, even jobs that have ended.
app.configure_queue("orders", partitions=4, history=10_000, durable_claims="no")


@app.task(queue="orders")
def pay(order: int) -> int:
    return order

"""The application that test_shard_down.py gives to ``felixresp worker``."""

import os

from felixresp.tasks import App


def echo(value):
    return value


def create(url, queues):
    """Return the app and a task for each queue. ``wide`` has partitions."""
    app = App(url)
    app.configure_queue("wide", partitions=2)
    return app, {one: app.task(name=f"echo.{one}", queue=one)(echo) for one in queues}


if words := os.environ.get("OUTAGE_APP", "").split():
    app, _ = create(words[0], words[1:])

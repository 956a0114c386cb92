"""The application that the tests' workers run. Its tasks report in a folder."""

import ctypes
import json
import os
import signal
import sys
import time
from pathlib import Path

from celery import Celery, Task
from celery.exceptions import Reject
from celery.signals import celeryd_after_setup
from celery.worker.control import control_command
from kombu import Message, Queue

import felixresp.celery


def create(folder, settings):
    app = Celery("shop", set_as_current=False)
    if settings.get("configure", True):
        felixresp.celery.configure(app)
    app.conf.update(settings)
    if names := settings.get("task_queues"):
        app.conf.task_queues = list(map(Queue, names))

    def task(function, **options):
        return app.task(function, name=function.__name__, shared=False, **options)

    def note(name):
        with Path(folder, "starts").open("a") as file:
            print(name, file=file)

    @task
    def hold(name):
        """Runs until a file has that name."""
        note(name)
        while not Path(folder, name).exists():
            time.sleep(0.01)

    @task
    def hold_the_gil(name, seconds):
        note(name)
        ctypes.PyDLL(None).sleep(seconds)

    @task
    def add(first, second=0):
        return first + second

    @task
    def crash(name):
        note(name)
        os.kill(os.getpid(), signal.SIGKILL)

    @task
    def kill_worker(name, beside):
        note(name)
        starts = Path(folder, "starts")
        while beside not in starts.read_text().split():
            time.sleep(0.01)
        os.killpg(0, signal.SIGKILL)

    @task
    def leave():
        sys.exit()

    def read(name):
        note(name)
        return Path(folder, name).read_text()

    def retry(self, name):
        note(name)
        if not self.request.retries:
            raise self.retry(countdown=3600, exc=OSError("the partner is down"))

    def requeue(name):
        note(name)
        if Path(folder, "starts").read_text().split().count(name) < 7:
            raise Reject(requeue=True)

    task(note)
    task(sum_up)
    task(quit_at_ack)
    task(read, base=type("OwnBase", (Task,), {}))
    task(retry, bind=True)
    task(poll, bind=True)
    task(requeue)
    return app


@control_command()
def hang(_state):
    time.sleep(3600)


def poll(self):
    if self.request.retries < 2:
        raise self.retry(countdown=0)
    try:
        return 1 / (self.request.retries - 2)
    except ZeroDivisionError:
        raise self.retry(countdown=0) from None


def quit_at_ack():
    """Makes the worker handle SIGQUIT just as it acknowledges this task."""
    ack = Message.ack

    def quit_and_ack(message, *args, **kwargs):
        Message.ack = ack
        signal.raise_signal(signal.SIGQUIT)
        ack(message, *args, **kwargs)

    Message.ack = quit_and_ack


def sum_up(numbers):
    return sum(numbers)


if "SHOP" in os.environ:
    app = create(*json.loads(os.environ["SHOP"]))

    @celeryd_after_setup.connect
    def register_late(**_):
        """This signal comes after worker_init."""

        @app.task(name="crash_registered_late")
        def crash_registered_late(name):
            app.tasks["crash"](name)

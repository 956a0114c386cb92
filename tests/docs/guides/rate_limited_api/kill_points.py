"""The app of summaries.py, whose process stops at a point where a test then kills it.

The worker loads ``app``, in a folder with the guide's summaries.py. The file
``kill-at`` names the point, and how often to reach it. A point is the end of a command
of ``store``, or of an ``enqueue``, a ``signal`` or the API's ``reply``.
"""

import os
import signal
from contextlib import contextmanager
from functools import wraps
from importlib import import_module
from itertools import count
from pathlib import Path
from threading import Event

from redis.client import Pipeline

from felixresp.tasks import Job


def app():
    summaries = import_module("summaries")
    wanted, times = Path("kill-at").read_text().split()
    arrivals = count(1)

    def reach(point):
        if point == wanted and next(arrivals) == int(times):
            Path("stopped").touch()
            os.kill(os.getpid(), signal.SIGSTOP)
            Event().wait()  # The signal may stop this thread only later.

    def followed_by(point, function):
        @wraps(function)
        def call(*args, **kwargs):
            result = function(*args, **kwargs)
            reach(point or args[0])
            return result

        return call

    @summaries.app.around_enqueue
    @contextmanager
    def after_enqueue(_):
        yield
        reach("enqueue")

    @summaries.app.on_start
    def note_process():
        Path("pid").write_text(str(os.getpid()))

    summaries.store.execute_command = followed_by("", summaries.store.execute_command)
    summaries.api.post = followed_by("reply", summaries.api.post)
    Pipeline.execute = followed_by("EXEC", Pipeline.execute)
    Job.signal = followed_by("signal", Job.signal)
    return summaries.app

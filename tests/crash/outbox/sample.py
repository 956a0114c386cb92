"""An application whose relay dies between XADD and DELETE when a file says so."""

import os
import signal
from contextlib import suppress

import psycopg

from felixresp.tasks import App


class Cursor(psycopg.Cursor):
    def execute(self, statement, *values):
        if statement.startswith("DELETE"):
            with suppress(FileNotFoundError):
                os.remove("die")
                os.kill(os.getpid(), signal.SIGKILL)
        return super().execute(statement, *values)


app = App(outbox=lambda: psycopg.connect(os.environ["SHOP"], cursor_factory=Cursor))
app.configure_queue("idle")  # Workers serve only this, so the entries stay.


@app.task(queue="mail", partitions=3)
def send(order: int) -> None: ...

"""An application whose outbox is shop.db, in the worker's directory."""

import os
import sqlite3

from felixresp.tasks import App

app = App(outbox=lambda: sqlite3.connect("shop.db"))
app.configure_queue("mail", max_backlog=1)


@app.task(name="echo")
def echo(value=None):
    return value


@app.task(name="die", max_attempts=1)
def die():
    os._exit(1)

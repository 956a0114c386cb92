"""What each process of ``manage.py felixresp_worker`` imports to find its App."""

from __future__ import annotations

import os

from django import tasks

from felixresp.tasks import App
from felixresp.tasks.django import startup

BACKEND_VARIABLE = "FELIXRESP_DJANGO_BACKEND"


def app() -> App:
    startup.set_up()

    backend = tasks.task_backends[os.getenv(BACKEND_VARIABLE, "default")]
    backend.app.add_schedules()
    found: App = backend.app
    return found

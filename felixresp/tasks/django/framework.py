"""The tasks framework that the project uses: Django's own, or its backport."""

from __future__ import annotations

from importlib import import_module
from importlib.util import find_spec
from typing import Any

import django
from django.conf import settings

from felixresp.system.extras import install_command

_IS_BACKPORT = django.VERSION < (6, 0) or any(
    name.partition(".")[0] == "django_tasks" for name in settings.INSTALLED_APPS
)
_PACKAGE = "django_tasks" if _IS_BACKPORT else "django.tasks"
if not find_spec(_PACKAGE):
    _MSG = (
        f"before Django 6, tasks need the backport: {install_command('django-tasks')}"
    )
    raise ImportError(_MSG)

tasks: Any = import_module(_PACKAGE)
base: Any = import_module(f"{_PACKAGE}.base")
exceptions: Any = import_module(f"{_PACKAGE}.exceptions")
signals: Any = import_module(f"{_PACKAGE}.signals")
BaseTaskBackend: Any = import_module(f"{_PACKAGE}.backends.base").BaseTaskBackend

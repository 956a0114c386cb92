"""Set Django up in a worker's process, which does not run the project's manage.py."""

from __future__ import annotations

import sys

import django
from django.conf import settings

_IMPORTER = "configurations.importer"


def set_up() -> None:
    if _needs_importer():
        sys.modules[_IMPORTER].install()
    django.setup()


def _needs_importer() -> bool:
    """Load the settings, and tell whether they lack django-configurations' importer.

    The importer is installed only after a failure, since with it, settings without
    classes would not load.
    """
    try:
        _ = settings.INSTALLED_APPS
    except Exception:
        # django-configurations imports its importer when the settings define one of its
        # classes. If that has not happened, the error has another cause.
        if getattr(sys.modules.get(_IMPORTER), "installed", True):
            raise
        return True
    return False

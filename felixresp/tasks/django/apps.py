"""The entry in INSTALLED_APPS, which provides the management command."""

from django.apps import AppConfig


class FelixrespConfig(AppConfig):  # type: ignore[misc]
    name = "felixresp.tasks.django"
    label = "felixresp"

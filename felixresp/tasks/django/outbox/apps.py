"""The label under which Django records the migration."""

from django.apps import AppConfig


class OutboxConfig(AppConfig):  # type: ignore[misc]
    name = "felixresp.tasks.django.outbox"
    label = "felixresp_outbox"

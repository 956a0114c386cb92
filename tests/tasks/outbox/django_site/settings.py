"""A Django project, to which the guide's lines add an outbox."""

import json
import os
import re

import pymysql

from tests.support.repository import DOCS

pymysql.install_as_MySQLdb()
INSTALLED_APPS = ["felixresp.tasks.django"]
DATABASES = {"default": json.loads(os.environ["DATABASE"])}
TASKS = {
    "default": {
        "BACKEND": "felixresp.tasks.django.backend.FelixrespBackend",
        "QUEUES": ["default", "other"],
        "OPTIONS": {"URL": os.environ["REDIS_URL"]},
    }
}
exec(
    re.search(r"(?s)INSTALLED_APPS \+=[^`]*", (DOCS / "guides/outbox.md").read_text())[
        0
    ]
)

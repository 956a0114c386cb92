"""A Django project with a plain App in ``jobs``, and a backend with a schedule."""

import os

INSTALLED_APPS = ["shop", "felixresp.tasks.django"]
DATABASES = {
    "default": {"ENGINE": "shop.database", "NAME": "shop.db", "CONN_MAX_AGE": None}
}
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
TIME_ZONE = "Asia/Tokyo"
CRON = [
    {"task": "shop.reports.tick", "line": "* * * * * *", "tz": "UTC", "key": "tick"},
    {"task": "shop.reports.tick", "line": "@yearly"},
]
TASKS = {
    "default": {
        "BACKEND": "felixresp.tasks.django.backend.FelixrespBackend",
        "OPTIONS": {"URL": os.getenv("REDIS_URL"), "CRON": CRON},
    }
}

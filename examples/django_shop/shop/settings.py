import os

import django

DEBUG = True
SECRET_KEY = "only an example"
ROOT_URLCONF = "shop.urls"
INSTALLED_APPS = ["felixresp.tasks.django", "shop"]
if django.VERSION < (6, 0):
    INSTALLED_APPS.append("django_tasks")

TASKS = {
    "default": {
        "BACKEND": "felixresp.tasks.django.backend.FelixrespBackend",
        "QUEUES": ["default", "invoices"],
        "OPTIONS": {
            "URL": os.environ.get("REDIS_URL", "redis://localhost:6379"),
            "TIMEOUT": 60,
        },
    }
}

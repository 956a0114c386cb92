import os

DEBUG = True
SECRET_KEY = "only an example"
ROOT_URLCONF = "shop.urls"
INSTALLED_APPS = ["felixresp.tasks.django", "felixresp.tasks.django.outbox", "shop"]

DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": os.environ.get("SHOP_DATABASE", "shop.sqlite3"),
        "OPTIONS": {"transaction_mode": "IMMEDIATE"},  # The relay writes too.
    }
}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"

TASKS = {
    "default": {
        "BACKEND": "felixresp.tasks.django.backend.FelixrespBackend",
        "QUEUES": ["default", "invoices"],
        "OPTIONS": {
            "URL": os.environ.get("REDIS_URL", "redis://localhost:6379"),
            "OUTBOX": "default",  # Jobs join the transactions of this database.
            "TIMEOUT": 60,
        },
    }
}

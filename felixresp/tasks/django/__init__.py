"""A backend for Django's tasks framework, and the command ``felixresp_worker``.

docs/guides/django-and-taskiq.md has the settings. This module stays empty: Django
imports it before the tasks framework can be loaded.
"""

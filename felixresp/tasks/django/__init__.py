"""A backend for Django's tasks framework, and the command ``felixresp_worker``.

docs/tasks-django.md has the settings. This module stays empty: Django imports it before
the tasks framework can be loaded.
"""

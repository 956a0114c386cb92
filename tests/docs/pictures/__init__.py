"""The manual's pictures of the dashboard: ``python -m tests.docs.pictures``."""

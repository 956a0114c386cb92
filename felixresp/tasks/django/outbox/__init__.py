"""The entry in INSTALLED_APPS whose migration creates the outbox's table."""

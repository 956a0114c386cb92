"""One fault at each message between servers and PostgreSQL; run.py is the entry."""

"""The journal and checkpoints, on a local disk or in PostgreSQL."""

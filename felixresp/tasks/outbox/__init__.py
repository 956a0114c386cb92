"""Jobs as rows of the caller's transaction, and the relay that moves them to queues.

docs/guides/outbox.md is the guide.
"""

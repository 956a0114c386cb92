"""The handle of one key of a queue, and cancelling all its jobs."""

from felixresp.tasks.key.key import Key, KeyStatus

__all__ = ["Key", "KeyStatus"]

"""The expiry of a job's name and steps, which a server moves while the job is there."""

from __future__ import annotations

from felixresp.engine.keys.job_keys import has_job_key_form

_MARGIN_MS = 60_000


def compared_expiry_ms(key: bytes, expire_ms: int) -> int:
    """Return the expiry for a fingerprint, which ignores the time of a job's key."""
    return min(expire_ms, 0) if has_job_key_form(key) else expire_ms


def written_expiry_ms(key: bytes, expire_ms: int) -> int:
    """Return the expiry for the target, which drops a key that arrives too late."""
    return expire_ms + _MARGIN_MS if has_job_key_form(key) else expire_ms

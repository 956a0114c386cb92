"""A job's headers as JSON. Only strings reach a worker; other values are logged."""

from __future__ import annotations

import json

from felixresp.worker.failures import warn

_WARNINGS_MAX = 100
_NAME_MAX = 200
_warned: set[str | None] = set()  # Names of headers, and None for malformed headers.


def encode_headers(job_id: str, headers: object) -> str:
    """Return the headers as JSON, even those that a worker will drop."""
    text = json.dumps(headers)
    _check(job_id, headers)
    return text


def decode_headers(job_id: str, text: str) -> dict[str, str]:
    """Parse the headers. Broken ones are dropped, and the job still runs.

    This warns of them too, since the producer may have been any Redis or SQL client.
    """
    try:
        headers = json.loads(text or "{}")
    except ValueError, RecursionError:
        headers = text
    _check(job_id, headers)
    if not isinstance(headers, dict):
        return {}
    return {name: value for name, value in headers.items() if isinstance(value, str)}


def _check(job_id: str, headers: object) -> None:
    """Warn of what a worker drops. A value may be a secret, so it is never logged."""
    if isinstance(headers, dict):
        for name, value in headers.items():
            if not isinstance(value, str) and _is_new(short := str(name)[:_NAME_MAX]):
                warn(
                    "job %s loses its header %r, which is not a string: convert the"
                    " value, as with str()",
                    job_id,
                    short,
                )
    elif headers and _is_new(None):  # Other languages write null or [] for none.
        warn("job %s loses all its headers: send a JSON object of strings", job_id)


def _is_new(name: str | None) -> bool:
    if name in _warned or len(_warned) >= _WARNINGS_MAX:
        return False
    _warned.add(name)
    return True

"""A job's headers as JSON. An enqueue refuses what a worker would drop."""

from __future__ import annotations

import json

from felixresp.worker.failures import warn

_WARNINGS_MAX = 100
_NAME_MAX = 200
_warned: set[str | None] = set()  # Names of headers, and None for malformed headers.


def encode_headers(headers: object) -> str:
    """Return the headers as JSON, without those that are None. Raises TypeError.

    A value may be a secret, so the error has only its type.
    """
    if not isinstance(headers, dict):
        msg = f"headers is of type {type(headers).__name__}: pass a dict of strings"
        raise TypeError(msg)

    given = {name: value for name, value in headers.items() if value is not None}
    for name, value in given.items():
        if not isinstance(value, str):
            msg = (
                f"the header {name!r:.{_NAME_MAX}} is of type {type(value).__name__}:"
                " convert it to a string, as with str()"
            )
            raise TypeError(msg)
    return json.dumps(given) if given else ""


def decode_headers(job_id: str, text: str) -> dict[str, str]:
    """Parse the headers. Broken ones are dropped, and the job still runs.

    This warns of them, since the producer may have been any Redis or SQL client.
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
            is_wrong = not isinstance(value, str | None)
            if is_wrong and _is_new(short := name[:_NAME_MAX]):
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

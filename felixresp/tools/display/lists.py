"""Show an element of a list as the job that it stands for."""

from __future__ import annotations

import json
from contextlib import suppress

from felixresp.text.escaping import printable, truncate, whole_characters

_COLUMNS = 200
_PARSED_MAX = 1024 * 1024


def element_line(value: bytes) -> str:
    """Return one escaped line: the call of a Celery or Sidekiq job, or else the start
    of the value."""
    if len(value) <= _PARSED_MAX:
        with suppress(ValueError, LookupError, TypeError, RecursionError):
            value = _call(json.loads(value)).encode()
    return truncate(printable(whole_characters(value[: _COLUMNS * 4])), _COLUMNS)


def _call(job: dict[str, dict[str, object]]) -> str:
    if "headers" in job:
        return "{task} {argsrepr} {kwargsrepr}".format_map(job["headers"])
    return f"{job['class']} {json.dumps(job['args'], ensure_ascii=False)}"

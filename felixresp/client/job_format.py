"""The IDs, keys and results of task jobs, for the task API and for the tools.

docs/reference/job-format.md describes them.
"""

from __future__ import annotations

import math
import os
import re
from collections.abc import Mapping

GROUP = "workers"  # Of every queue of tasks.
HASH_TAG = re.compile(r"[^{]*\{[^}]+\}")
# Seven days. The odd millisecond marks a stream as a queue of felixresp.celery.
CELERY_FOLLOW_MAX_MS = 7 * 86_400_000 + 1


def job_id_at(now_ms: int) -> str:
    """32 hexadecimal digits. The first 12 are the time, which speeds up cancel()."""
    return f"{now_ms:012x}{os.urandom(10).hex()}"


def time_of(job_id: str) -> int:
    """In Unix ms; 0 for an ID of another form."""
    return int(job_id[:12], 16) if re.fullmatch("[0-9a-f]{32}", job_id) else 0


def job_id_of(entry_id: str, fields: Mapping[str, str]) -> str:
    return fields.get("id") or fields.get("id_prefix", "") + entry_id


def side_key(stream: str, name: str) -> str:
    """A key in the stream's cluster slot."""
    tagged = stream if HASH_TAG.match(stream) else f"{{{stream}}}"
    return f"{tagged}:{name}"


def result_key(stream: str, job_id: str) -> str:
    return side_key(stream, f"result:{job_id}")


def store_result(
    stream: str, job_id: str, ttl_s: float, status: str, text: str = "null"
) -> list[tuple[str | bytes | int, ...]]:
    """``text`` is JSON: the return value, or the reason of a failure."""
    if not ttl_s:
        return []
    member = "return_value" if status == "SUCCESSFUL" else "error"
    record = f'{{"status":"{status}","{member}":{text}}}'
    command = "SET", result_key(stream, job_id), record, "PX", math.ceil(ttl_s * 1000)
    # A worker that lost its claim must not overwrite the success of another.
    return [command if status == "SUCCESSFUL" else (*command, "NX")]

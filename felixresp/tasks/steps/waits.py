"""Sleeps and waits for a signal. Each raises Suspended until it is over."""

from __future__ import annotations

import json
import time
from typing import Any

from felixresp.tasks.errors import Suspended, seconds
from felixresp.tasks.steps import values
from felixresp.tasks.steps.api import Duration
from felixresp.tasks.steps.memory import Memory

_DAY_S = 86_400


def sleep(memory: Memory, name: str, duration: Duration) -> None:
    if memory.is_new(name, "sleep"):
        left_s = _left(memory, name, "sleep", "duration", duration)
        if left_s > 0:
            msg = f"sleeping in {name}"
            raise Suspended(msg, left_s, sleep=name)
        memory.remember(f"step:{name}", "")


def wait_for(memory: Memory, name: str, hint: object, timeout: Duration) -> Any:
    codec = values.codec_for(hint, f"the signal {name!r}")
    with values.not_retried():
        codec.check_result()
    if memory.is_new(name, "wait_for"):
        left_s = _left(memory, name, "wait_for", "timeout", timeout)
        (signal,) = memory.write(("HGET", memory.key, f"signal:{name}"))
        if not signal and left_s > 0:
            reason = f"waiting for the signal {name}"
            raise Suspended(reason, min(left_s, _DAY_S))
        memory.remember(f"step:{name}", values.record_of(signal) * bool(signal))
    if not (record := memory.fields[f"step:{name}"]):
        msg = f"no signal {name!r} has come within the timeout"
        raise TimeoutError(msg)
    return codec.decode_result(json.loads(record))


def _left(
    memory: Memory, name: str, kind: str, option: str, duration: Duration
) -> float:
    """Only the first run's duration counts: it may be the time to a deadline."""
    began = memory.began(name) or memory.begin(
        name, kind, until=(time.time() + seconds(option, duration)) * 1000
    )
    return float(began["until"]) / 1000 - time.time()

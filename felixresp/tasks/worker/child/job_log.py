"""The log lines for the start and the end of a job."""

from __future__ import annotations

import logging

from felixresp.tasks.execution import Ending, Run
from felixresp.tasks.worker.options import log
from felixresp.worker.failures import keep_logging


def log_start(run: Run) -> None:
    if log.isEnabledFor(logging.DEBUG) and not (run.refusal or run.earlier_error):
        log.debug("%s started", _label(run))


def log_end(run: Run, ending: Ending, took_s: float | None) -> None:
    keep_logging()
    took = "" if took_s is None else f" after {took_s:.3f} s"
    failure = ending.failure
    if failure is None:
        why = f": {_printable(str(ending.wait))}" if ending.wait else ""
        _info("%s %s%s%s", _label(run), ending.outcome, took, why)
        return
    delay_s = ending.settlement.delay_s or 0
    level, what = {
        "retry": (logging.WARNING, f"failed{took}, retry in {delay_s:.0f} s"),
        "dead": (logging.ERROR, f"failed{took}, now a dead letter"),
        "expired": (logging.WARNING, "dropped"),
        "postponed": (logging.WARNING, f"postponed for {delay_s:.0f} s"),
    }[ending.outcome]
    error = failure.error
    trace = (type(error), error, error.__traceback__) if failure.has_trace else None
    summary = _printable(failure.summary)
    log.log(level, "%s %s: %s", _label(run), what, summary, exc_info=trace)


def _info(text: str, *values: str) -> None:
    """Log as ``log.info`` does, but without searching the stack for the caller."""
    if log.isEnabledFor(logging.INFO):
        record = log.makeRecord(
            log.name,
            logging.INFO,
            __file__,
            log_end.__code__.co_firstlineno,
            text,
            values,
            exc_info=None,
            func=log_end.__name__,
        )
        log.handle(record)


def _label(run: Run) -> str:
    job = _printable(f"{run.message.task[:200]} {run.message.id[:100]}")
    return f"{job} attempt {run.delivery.attempt}"


def _printable(text: str) -> str:
    """Quote a job's text if it could forge log lines."""
    return text if text.isprintable() else repr(text)

"""The log lines about one job. Each has its ID, so a search finds its whole story."""

from __future__ import annotations

import logging

from felixresp.tasks.execution import Delivery, Ending, Run
from felixresp.tasks.worker.ipc import LongRun
from felixresp.tasks.worker.options import log
from felixresp.worker.failures import keep_logging


def label(job: Delivery) -> str:
    """Return the start of a job's log line: its task, its ID and the attempt."""
    name = _printable(f"{job.task[:200]} {job.job_id[:100]}")
    return f"{name} attempt {job.attempt}"


def log_start(run: Run) -> None:
    if log.isEnabledFor(logging.DEBUG) and not (run.refusal or run.earlier_error):
        log.debug("%s started", label(run.delivery))


def log_end(run: Run, ending: Ending, took_s: float | None) -> None:
    keep_logging()
    took = "" if took_s is None else f" after {took_s:.3f} s"
    failure = ending.failure
    if failure is None:
        why = f": {_printable(str(ending.wait))}" if ending.wait else ""
        _info("%s %s%s%s", label(run.delivery), ending.outcome, took, why)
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
    log.log(level, "%s %s: %s", label(run.delivery), what, summary, exc_info=trace)


def log_long_run(run: LongRun) -> None:
    log.warning(
        "%s has run for %.0f s: if it hangs, kill it, and give its task a timeout. %s",
        run.label,
        run.took_s,
        run.stack.rstrip(),
    )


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


def _printable(text: str) -> str:
    """Quote a job's text if it could forge log lines."""
    return text if text.isprintable() else repr(text)

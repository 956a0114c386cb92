"""The format and the destination of the worker's log."""

from __future__ import annotations

import json
import logging
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from felixresp.clock import stamp
from felixresp.tasks.worker.options import Options, log
from felixresp.worker.failures import keep_logging


class _TextFormatter(logging.Formatter):
    """Formats each second only once, since every job logs a line."""

    _second = 0
    _second_text = ""

    def formatTime(self, record: logging.LogRecord, datefmt: str | None = None) -> str:  # noqa: N802, ARG002
        if int(record.created) != self._second:
            self._second_text = super().formatTime(record, self.default_time_format)
            self._second = int(record.created)
        if self.default_msec_format:
            return self.default_msec_format % (self._second_text, record.msecs)
        return self._second_text


class _JsonFormatter(logging.Formatter):
    """Writes the JSON keys of the server's log. A traceback goes into the message."""

    def format(self, record: logging.LogRecord) -> str:
        message = super().format(record).encode(errors="backslashreplace").decode()
        level = record.levelname.lower()
        return json.dumps({"time": stamp(), "level": level, "message": message})


def set_up_logging(options: Options) -> None:
    """Log to standard error, unless the application has configured logging. With JSON
    the worker's own lines go there in any case."""
    level = options.log_level.upper()
    own = logging.getLogger("felixresp")
    handler = logging.StreamHandler()
    if options.log_format == "json":
        handler.setFormatter(_JsonFormatter())
        own.handlers, own.propagate = [handler], False
        for below in log, own.getChild("worker"):
            below.handlers, below.propagate = [], True
    else:
        text = "%(asctime)s %(levelname)s [%(process)d] %(message)s"
        handler.setFormatter(_TextFormatter(text))

    logging.basicConfig(handlers=[handler], level=level)
    own.setLevel(level)
    logging.getLogger("watchfiles").setLevel(logging.WARNING)
    keep_logging()


@contextmanager
def logging_fatal_errors(options: Options) -> Iterator[None]:
    """With JSON, log the message or traceback with which Python would end a process."""
    try:
        yield
    except (Exception, SystemExit) as error:
        is_status = isinstance(error, SystemExit) and not isinstance(error.code, str)
        if options.log_format != "json" or is_status:
            raise
        set_up_logging(options)
        if isinstance(error, SystemExit):
            log.error("%s", error)
        else:
            log.exception("the application has raised an exception")
        sys.exit(1)

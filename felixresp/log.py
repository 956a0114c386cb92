"""The server's log: lines with time and level, on standard error or in a file.

Logging never blocks or fails. If the disk is full, or the reader is gone or not
reading, the line is dropped. The number of dropped lines is logged once writing works
again.
"""

from __future__ import annotations

import json
import logging
import os
import select
import signal
import sys
import traceback
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NoReturn, TextIO

from felixresp.clock import stamp
from felixresp.config import Settings
from felixresp.system.descriptors import is_writable
from felixresp.system.out_of_memory import describe_error, lacks_memory
from felixresp.system.private_files import make_private_folder

# A writable pipe or socket accepts this many bytes without blocking.
_CHUNK_BYTES = select.PIPE_BUF if hasattr(select, "PIPE_BUF") else 512


RESTARTED: Final = "FELIXRESP_RESTARTED"  # Variable set by restart_process().
RESTART_ENVIRONMENT: Final = {RESTARTED: "1"}  # All variables that a restart sets.
_FILE_MODE = 0o640  # The log contains client addresses and key names.
_HIDDEN: Final[Mapping[str, tuple[str, ...]]] = {
    "debug": (),
    "verbose": ("debug",),
    "notice": ("debug",),
    "warning": ("debug", "info"),
}


class _Log:
    settings = Settings()  # The server's own object, so CONFIG SET applies at once.
    file: TextIO | None = None  # None means standard error.
    lost = 0  # Lines dropped since the last successful write.
    stopping = False
    prefix = ""  # Names a process that shares the log with others.


def open_log(settings: Settings) -> None:
    """Configure the log from ``settings``, and open its file. Raises OSError."""
    if settings.logfile:
        path = Path(settings.dir, settings.logfile)
        if path.parent == Path(settings.dir):
            make_private_folder(path.parent)
        # With O_NONBLOCK, opening a pipe without a reader fails instead of blocking.
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NONBLOCK | os.O_NOCTTY
        old, _Log.file = _Log.file, os.fdopen(os.open(path, flags, _FILE_MODE), "w")
        if old is not None:
            old.close()
    _Log.settings = settings


def name_process(name: str) -> None:
    _Log.prefix = f"{name}: "


def reopen_log() -> None:
    """Reopen the log file, as needed after log rotation."""
    try:
        open_log(_Log.settings)
    except OSError as error:
        log_line(
            f"the log cannot be opened again and stays where it is: {error.strerror}"
        )


def announce(line: str) -> None:
    """Print the ready line on standard output, and to the log file if there is one."""
    line += ". Ready to accept connections"  # Testcontainers waits for Redis's words.
    is_json = _Log.settings.log_format == "json"
    put(sys.stdout, _formatted(line, "info") if is_json else line)
    if _Log.file is not None:
        log_line(line, "info")


def log_line(text: str, level: str = "warning") -> None:
    """Log ``text``: one record per line, or a single record in JSON format."""
    settings = _Log.settings
    if level in _HIDDEN[settings.loglevel]:
        return
    if _Log.lost and _write_line(f"{_Log.lost} lines were lost before this one", level):
        _Log.lost = 0
    for line in [text] if settings.log_format == "json" else text.splitlines():
        _Log.lost += not _write_line(line, level)


def log_exception() -> None:
    """Log the traceback of the current exception, which is a bug."""
    if (error := sys.exception()) is not None and lacks_memory(error):
        log_line(describe_error(error), "error")
    else:
        log_line(traceback.format_exc(), "error")


def fatal_exit(line: str) -> None:
    """Log and exit at once: memory and disk may disagree, so no reply may be sent."""
    if (error := sys.exception()) is not None and lacks_memory(error):
        line += f": {describe_error(error)}"
    log_line(line, "error")
    os._exit(1)


def note_stop_request() -> None:
    _Log.stopping = True


def stop_was_requested() -> bool:
    return _Log.stopping


def restart_process(line: str) -> NoReturn:
    """Discard all memory by re-executing with the same PID and arguments. Exits instead
    if a stop was requested."""
    if _Log.stopping:
        log_line(line)
        os._exit(0)

    log_line(f"{line}: restarting")
    # Use a copy, since another thread may add a variable meanwhile.
    os.environ.update(RESTART_ENVIRONMENT.copy())
    # Ignore SIGHUP, which would otherwise kill the new process before it has set its
    # handler. Unlike a handler, SIG_IGN survives the exec.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    os.execv(sys.executable, sys.orig_argv)


class LogHandler(logging.Handler):
    """Sends records of the logging module, such as asyncio's, to this log."""

    def emit(self, record: logging.LogRecord) -> None:
        log_line(self.format(record), record.levelname.lower())


def put(stream: TextIO | None, line: str) -> bool:
    """Write a line without blocking or raising; return whether it was written."""
    if stream is None:  # The stream was closed before startup.
        return False
    try:
        file = stream.fileno()
    except OSError:  # An in-memory stream, not a file.
        stream.write(line + "\n")
        return True

    data = line.encode("utf-8", "backslashreplace") + b"\n"
    try:
        for start in range(0, len(data), _CHUNK_BYTES):
            piece = data[start : start + _CHUNK_BYTES]
            if not is_writable(file) or os.write(file, piece) < len(piece):
                return False
    except OSError:
        return False
    return True


def _write_line(line: str, level: str) -> bool:
    return put(_Log.file or sys.stderr, _formatted(line, level))


def _formatted(text: str, level: str) -> str:
    text = _Log.prefix + text
    if _Log.settings.log_format == "json":
        message = text.encode("utf-8", "backslashreplace").decode()
        return json.dumps({"time": stamp(), "level": level, "message": message})
    return f"{stamp()} {level} felixresp: {text}"

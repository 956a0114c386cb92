"""What the operator is told: lines on standard error, or in a file, each with its time
and level.

A log that takes no line now costs that line and never the server: the disk may be full,
the reader gone, or alive and not reading. How many were lost is said when it takes
lines again.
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

# A pipe or a socket that is ready takes this many bytes without making us wait.
_PIECE_BYTES = select.PIPE_BUF if hasattr(select, "PIPE_BUF") else 512


RESTARTED: Final = "FELIXRESP_RESTARTED"  # In the environment after begin_anew().
_FILE_MODE = 0o640  # Lines have addresses of clients and names of keys.
_HIDDEN: Final[Mapping[str, tuple[str, ...]]] = {
    "debug": (),
    "verbose": ("debug",),
    "notice": ("debug",),
    "warning": ("debug", "info"),
}


class _Log:
    settings = Settings()  # CONFIG SET changes those of the running server.
    file: TextIO | None = None  # It is standard error where there is none.
    lost = 0  # So many lines were not taken.
    stopping = False


def open_log(settings: Settings) -> None:
    """From now on the log is as these say. Raises OSError."""
    if settings.logfile:
        path = Path(settings.dir, settings.logfile)
        if path.parent == Path(settings.dir):
            path.parent.mkdir(parents=True, exist_ok=True)
        # A pipe that nobody reads is an error then, and does not make us wait.
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NONBLOCK | os.O_NOCTTY
        old, _Log.file = _Log.file, os.fdopen(os.open(path, flags, _FILE_MODE), "w")
        if old is not None:
            old.close()
    _Log.settings = settings


def reopen_log() -> None:
    """The file may have another name since, so that a new one is begun."""
    try:
        open_log(_Log.settings)
    except OSError as error:
        log_line(
            f"the log cannot be opened again and stays where it is: {error.strerror}"
        )


def announce(line: str) -> None:
    """On standard output, for whoever waits for the start; in a log file too."""
    is_json = _Log.settings.log_format == "json"
    put(sys.stdout, _formatted(line, "info") if is_json else line)
    if _Log.file is not None:
        log_line(line, "info")


def log_line(text: str, level: str = "warning") -> None:
    """Each line of the text is a line of the log; as JSON, all of it is one."""
    settings = _Log.settings
    if level in _HIDDEN[settings.loglevel]:
        return
    if _Log.lost and _say(f"{_Log.lost} lines were lost before this one", level):
        _Log.lost = 0
    for line in [text] if settings.log_format == "json" else text.splitlines():
        _Log.lost += not _say(line, level)


def log_exception() -> None:
    """The exception that is being handled, which is a bug."""
    log_line(traceback.format_exc(), "error")


def fatal_exit(line: str) -> None:
    """Memory and disk may disagree: end before a reply says so."""
    log_line(line, "error")
    os._exit(1)


def note_stop_request() -> None:
    _Log.stopping = True


def restart_process(line: str) -> NoReturn:
    """As the same process, with the same arguments: its memory is worth nothing."""
    if _Log.stopping:
        log_line(line)
        os._exit(0)
    log_line(f"{line}: starting anew")
    os.environ[RESTARTED] = "1"
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # A handler would not outlive this.
    os.execv(sys.executable, sys.orig_argv)


class LogHandler(logging.Handler):
    """What asyncio logs becomes lines like all others."""

    def emit(self, record: logging.LogRecord) -> None:
        log_line(self.format(record), record.levelname.lower())


def put(stream: TextIO | None, line: str) -> bool:
    """Whether the stream took the line. It never waits, and never fails."""
    if stream is None:  # It was closed before the start.
        return False
    try:
        file = stream.fileno()
    except OSError:  # It is no file but an object in memory.
        stream.write(line + "\n")
        return True
    data = line.encode("utf-8", "backslashreplace") + b"\n"
    room = select.poll()
    room.register(file, select.POLLOUT)
    try:
        for start in range(0, len(data), _PIECE_BYTES):
            piece = data[start : start + _PIECE_BYTES]
            if not room.poll(0) or os.write(file, piece) < len(piece):
                return False
    except OSError:
        return False
    return True


def _say(line: str, level: str) -> bool:
    return put(_Log.file or sys.stderr, _formatted(line, level))


def _formatted(text: str, level: str) -> str:
    if _Log.settings.log_format == "json":
        message = text.encode("utf-8", "backslashreplace").decode()
        return json.dumps({"time": stamp(), "level": level, "message": message})
    return f"{stamp()} {level} felixresp: {text}"

"""``recorder.py SCRIPT PORT PROTOCOL``: run the golden's script on a busy machine.

The script gives the server a fixed time to block a client or to wake it. Here each such
wait also lasts until the server has caught up.
"""

from __future__ import annotations

import runpy
import socket
import sys
from select import select
from time import sleep
from typing import Any
from unittest.mock import patch

TIMEOUT_S = 30


def catch_up() -> None:
    """A new connection is accepted after all earlier ones. Its first request may be
    read together with theirs, but not its second."""
    with (
        socket.create_connection(("127.0.0.1", int(sys.argv[1])), TIMEOUT_S) as server,
        server.makefile("rb") as replies,
    ):
        for _ in range(2):
            server.sendall(b"PING\r\n")
            replies.readline()


def sleep_and_catch_up(seconds: float) -> None:
    sleep(seconds)
    catch_up()


def select_and_catch_up(readers: Any, writers: Any, errors: Any, seconds: float) -> Any:
    select(readers, writers, errors, seconds)
    catch_up()
    return select(readers, writers, errors, 0)


if __name__ == "__main__":
    del sys.argv[0]
    with (
        patch("time.sleep", sleep_and_catch_up),
        patch("select.select", select_and_catch_up),
    ):
        runpy.run_path(sys.argv[0], run_name="__main__")

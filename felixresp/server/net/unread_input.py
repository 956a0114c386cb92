"""Input that waits in the kernel, and clients that are stuck behind it."""

from __future__ import annotations

import asyncio
import fcntl
import sys
import termios
from typing import Final

_CHECK_S: Final = 0.25


def unread_bytes(fd: int) -> int:
    """The number of bytes in the socket's receive buffer."""
    return int.from_bytes(fcntl.ioctl(fd, termios.FIONREAD, bytes(4)), sys.byteorder)


def abort_if_stuck(transport: asyncio.WriteTransport) -> None:
    """Watch a client whose input is no longer read, until its output has left.

    A client that is still sending may never get to read that output, so it is
    disconnected.
    """
    if not transport.get_write_buffer_size():
        return
    if unread_bytes(transport.get_extra_info("socket").fileno()):
        transport.abort()
    else:
        asyncio.get_running_loop().call_later(_CHECK_S, abort_if_stuck, transport)

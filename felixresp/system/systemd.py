"""What systemd, or another program that started the server, is told of it: the protocol
of sd_notify, which is a few words sent to a socket.

The watchdog's beat comes from the server's own loop, so a loop that hangs is noticed.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from socket import AF_UNIX, SOCK_DGRAM, socket

_HOUR_US = 3_600_000_000  # Nothing beats while all data is loaded or stored.


def tell_ready(status: str) -> None:
    """The server takes clients."""
    _tell("READY=1", f"STATUS={status}", *_watchdog(_period_us()))


def tell_loading() -> None:
    _tell("STATUS=loading the data", *_watchdog(_HOUR_US))


def tell_stopping() -> None:
    _tell("STOPPING=1", "STATUS=storing the data", *_watchdog(_HOUR_US))


def beat(loop: asyncio.AbstractEventLoop) -> None:
    """Twice in each period, for as long as the loop runs; not at all where nobody asks
    for it."""
    if period_us := _period_us():
        _tell("WATCHDOG=1")
        loop.call_later(period_us / 2_000_000, beat, loop)


def _watchdog(period_us: int) -> tuple[str, ...]:
    """The time after which it is to notice."""
    return (f"WATCHDOG_USEC={period_us}",) if _period_us() else ()


def _period_us() -> int:
    """0 is no watchdog, or one that is for another process."""
    text = os.environ.get("WATCHDOG_USEC", "")
    is_ours = os.environ.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
    return int(text) if is_ours and text.isascii() and text.isdigit() else 0


def _tell(*lines: str) -> None:
    """It never waits, and never fails."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if address.startswith("@"):  # It is no file, but a name that the kernel keeps.
        address = "\0" + address[1:]
    if address:
        with suppress(OSError), socket(AF_UNIX, SOCK_DGRAM) as sender:
            sender.setblocking(False)
            sender.sendto("\n".join(lines).encode(errors="replace"), address)

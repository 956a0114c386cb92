"""Report status to systemd, or another supervisor, with the sd_notify protocol.

Watchdog pings come from the server's own event loop, so a hung loop is noticed.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from felixresp.system.liveness import may_block, note_alive

_HOUR_US = 3_600_000_000  # Watchdog timeout while loading or saving blocks the pings.


class _Supervisor:
    tell: Callable[[str], object] | None = None


def notify_through(tell: Callable[[str], object]) -> None:
    """Report to felixresp's own supervisor, which alone speaks to systemd."""
    _Supervisor.tell = tell


def notify_ready(status: str) -> None:
    """Report that the server accepts clients."""
    _notify("READY=1", f"STATUS={status}", *_watchdog(_period_us()))


def notify_loading() -> None:
    _notify("STATUS=loading the data", *_watchdog(_HOUR_US))


def notify_stopping() -> None:
    _notify("STOPPING=1", "STATUS=storing the data", *_watchdog(_HOUR_US))


def notify_alive() -> None:
    """Ping the watchdog, if there is one, while the loop is blocked."""
    note_alive()
    if _period_us():
        _notify("WATCHDOG=1")


@contextmanager
def watchdog_relaxed() -> Iterator[None]:
    """Extend the watchdog's timeout to an hour, as at startup, while a running server
    loads its data again."""
    if _period_us():
        _notify(*_watchdog(_HOUR_US))
    try:
        with may_block():
            yield
    finally:
        if _period_us():
            _notify(*_watchdog(_period_us()), "WATCHDOG=1")


def ping_watchdog(loop: asyncio.AbstractEventLoop) -> None:
    """Ping the watchdog, if there is one, twice per period while the loop runs."""
    if period_us := _period_us():
        _notify("WATCHDOG=1")
        loop.call_later(period_us / 2_000_000, ping_watchdog, loop)


def _watchdog(period_us: int) -> tuple[str, ...]:
    """The message that sets the watchdog's timeout, if there is a watchdog."""
    return (f"WATCHDOG_USEC={period_us}",) if _period_us() else ()


def _period_us() -> int:
    """The watchdog's period; 0 if there is none, or it is for another process."""
    text = os.environ.get("WATCHDOG_USEC", "")
    is_ours = os.environ.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
    return int(text) if is_ours and text.isascii() and text.isdigit() else 0


def _notify(*lines: str) -> None:
    """Send a notification, without blocking or raising."""
    if _Supervisor.tell is not None:
        _Supervisor.tell("\n".join(lines))
        return
    address = os.environ.get("NOTIFY_SOCKET", "")
    if address.startswith("@"):  # An abstract socket, not a file.
        address = "\0" + address[1:]
    if address:
        with (
            suppress(OSError),
            socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender,
        ):
            sender.setblocking(False)
            sender.sendto("\n".join(lines).encode(errors="replace"), address)

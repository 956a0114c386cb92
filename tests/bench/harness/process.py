"""A running server's memory use, and a wait until it is idle."""

from __future__ import annotations

import re
import time
from pathlib import Path

from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

LOOK_EVERY_S = 1.0
_QUIET_MAX_S = 90.0


def memory_mb(server: ServerProcess) -> dict[str, float]:
    """RssAnon, RssFile, and the most that was resident, VmHWM."""
    status = Path(f"/proc/{server.pid}/status").read_text()
    found = re.findall(r"(RssAnon|RssFile|VmHWM):\s+(\d+) kB", status)
    return {name: int(kb) / 1024 for name, kb in found}


def info_number(wire: Wire, section: str, field: str) -> int:
    return int(wire.call("INFO", section).split(f"\n{field}:".encode())[1].split()[0])


def wait_until_quiet(server: ServerProcess, looks: int = 3) -> None:
    """Until the process has used no CPU to speak of between so many looks."""
    give_up_at = time.monotonic() + _QUIET_MAX_S
    quiet, before = 0, server.cpu_s
    while quiet < looks and time.monotonic() < give_up_at:
        time.sleep(LOOK_EVERY_S)
        now = server.cpu_s
        quiet = quiet + 1 if now - before < 0.03 else 0
        before = now

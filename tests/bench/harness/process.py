"""A running server's use of memory and CPU, and a wait until it is idle."""

from __future__ import annotations

import os
import re
import time
from pathlib import Path

from tests.support.children import children
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

LOOK_EVERY_S = 1.0
_QUIET_MAX_S = 90.0


def memory_mb(server: ServerProcess) -> dict[str, float]:
    """RssAnon, RssFile, and the most that was resident, VmHWM."""
    status = Path(f"/proc/{server.pid}/status").read_text()
    found = re.findall(r"(RssAnon|RssFile|VmHWM):\s+(\d+) kB", status)
    return {name: int(kb) / 1024 for name, kb in found}


def family_cpu_s(pid: int) -> float:
    """What a process and its descendants have used, also those that have ended."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except FileNotFoundError, ProcessLookupError:  # It has just ended.
        return 0.0
    own_s = sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")
    return own_s + sum(map(family_cpu_s, children(pid)))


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

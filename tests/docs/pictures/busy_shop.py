"""The demo's shop with an hour behind it, so that the charts are full.

The server's clock starts in the past. DEBUG ADVANCE brings it to the present, while a
worker runs real jobs at the same speed. So the server has measured every figure. The
last orders run in real time, since a workflow's steps carry the worker's clock.
"""

from __future__ import annotations

import asyncio
import re
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from felixresp.cli.web_demo import customers, shop
from felixresp.tasks import App
from tests.support.server_process import ServerProcess
from tests.support.waiting import until

ORDER = "order-2042"  # It has four parcels, and its first attempt fails.
_LAST_ORDERS = range(2042, 2047)
_SPEED = 40
_WORK_MAX_S = 10  # Longer work would lose its claim between two heartbeats.
_MAIN = "from felixresp.cli import main; raise SystemExit(main())"


@contextmanager
def busy_shop(directory: Path, minutes: int) -> Iterator[str]:
    """Yield the server's URL, with ORDER waiting for its parcels."""
    behind_ms = minutes * 60_000
    clock = f"time.time_ns = lambda ns=time.time_ns: ns() - {behind_ms * 10**6}"
    flags = "--port=0", "--durability=none", f"--dir={directory}"
    command = sys.executable, "-c", f"import time; {clock}\n{_MAIN}", *flags
    ready = re.compile(r"ready on [\d.]+:(\d+)")
    with ServerProcess(command, ready) as server, closing(shop.app):
        shop.app.url = server.url
        with _worker(f"{__name__}:hurried_app", server.url) as worker:
            _catch_up(behind_ms)
            worker.terminate()
        with _worker(f"{shop.__name__}:app", server.url):
            for number in _LAST_ORDERS:
                customers.place_order(number)
                time.sleep(minutes / 40)  # Widens ORDER's timeline, except in a test.
            yield server.url


def hurried_app() -> App:
    async def work(seconds: float) -> None:
        await asyncio.sleep(min(seconds, _WORK_MAX_S) / _SPEED)

    shop.work = work
    return shop.app


def _worker(app: str, url: str) -> ServerProcess:
    # A worker is named after its host, which has no place in the manual.
    host = "import socket; socket.gethostname = lambda: 'shop-1'"
    flags = f"--url={url}", "--concurrency=50"
    command = sys.executable, "-c", f"{host}\n{_MAIN}", "worker", app, *flags
    return ServerProcess(command, re.compile("has started"))


def _catch_up(behind_ms: int) -> None:
    steps_ms: list[int] = []
    while left_ms := behind_ms - sum(steps_ms):
        steps_ms.append(min(int(customers.seconds_to_next_order() * 1000), left_ms))
    for number, step_ms in enumerate(steps_ms, _LAST_ORDERS.start - len(steps_ms)):
        end = time.monotonic() + step_ms / 1000 / _SPEED
        customers.place_order(number)
        job = shop.fulfil.find(f"order-{number}")
        until(lambda: job.state() != "waiting")  # noqa: B023  # On a slow machine.
        time.sleep(max(end - time.monotonic(), 0))
        shop.app.server.call("DEBUG", "ADVANCE", step_ms)

"""The shop's process: a worker, and a thread that plays the customers."""

from __future__ import annotations

import os
import signal
import sys
from threading import Thread

from felixresp.tasks import worker
from felixresp.tools.web.demo import customers, shop


def _exit_with_parent() -> None:
    """The parent's exit closes our stdin. The worker's own processes end with us."""
    os.read(sys.stdin.fileno(), 1)
    os.kill(os.getpid(), signal.SIGKILL)


shop.app.url = sys.argv[1]
Thread(target=_exit_with_parent, daemon=True).start()
Thread(target=customers.keep_ordering, daemon=True).start()
_OPTIONS = worker.Options(
    f"{shop.__name__}:app",
    url=shop.app.url,
    concurrency=50,
    drain_timeout=0,
    log_level="error",
)
sys.exit(worker.run(_OPTIONS))

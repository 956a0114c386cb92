"""The shop's process: a worker, and a thread that plays the customers."""

from __future__ import annotations

import os
import sys
from threading import Thread

from felixresp.cli.web_demo import customers, shop
from felixresp.tasks import worker


def _exit_with_parent() -> None:
    os.read(sys.stdin.fileno(), 1)  # The parent's exit closes our stdin.
    os._exit(0)


def _run(url: str) -> int:
    Thread(target=_exit_with_parent, daemon=True).start()
    shop.app.url = url
    customers.open_shop()
    print("open", flush=True)
    Thread(target=customers.keep_ordering, daemon=True).start()
    # Log almost nothing: jobs fail on purpose, and the dashboard shows their errors.
    app = f"{shop.__name__}:app"
    return worker.run(
        worker.Options(app, url=url, concurrency=50, log_level="critical")
    )


if __name__ == "__main__":
    sys.exit(_run(sys.argv[1]))

"""Workflows that wait for long. As a program, it starts them on the server at a URL."""

from __future__ import annotations

import sys
from datetime import timedelta
from pathlib import Path

from felixresp.tasks import App, current_job
from felixresp.tasks.testing import InlineWorker

ORDERS = "named", "came-due", "no-steps", "suspended", "dead"


def make_tasks(app: App, notes: Path, *, is_fixed: bool):
    def note(text: str) -> None:
        with notes.open("a") as file:
            print(text, file=file)

    @app.task(name="ship", queue="shipping", max_attempts=1)
    def ship(is_broken: bool) -> None:
        if is_broken and not is_fixed:
            raise ConnectionError
        current_job().step("ship", note, f"shipped {is_broken}")

    @app.task(name="place", max_attempts=1)
    def place(order: str) -> None:
        job = current_job()
        if order == "no-steps" and not is_fixed:
            raise ConnectionError
        if order == "no-steps":
            return note("ended no-steps")

        job.step("charge", note, f"charged {order}")
        if order == "dead":
            job.gather("ship", [ship.prepare(False), ship.prepare(True)])
        else:
            job.wait_for("delivered", bool, timeout=timedelta(days=300))
        return job.step("end", note, f"ended {order}")

    return place


if __name__ == "__main__":
    app = App(sys.argv[1])
    place = make_tasks(app, Path(sys.argv[2]), is_fixed=False)
    place.using(once="named").enqueue("named")
    for order in "came-due", "no-steps":
        place.using(once=order, run_after=timedelta(hours=1)).enqueue(order)
    print(place.enqueue("suspended").id)
    place.enqueue("dead")
    InlineWorker(app).run_until_empty()

"""The events, and what each must leave behind on felixresp, in every pool."""

from __future__ import annotations

import io
import os
import signal
import traceback
from collections.abc import Callable
from contextlib import redirect_stdout
from dataclasses import dataclass, field

from tests.celery.events.brokers import Felixresp, Redis
from tests.celery.events.cell import Cell, has_ended
from tests.celery.events.outcomes import Outcome, Task
from tests.celery.events.proxy import proxy_to
from tests.support.waiting import until

SECONDS = 35  # A task goes on for this long after an event: above heartbeat_timeout.
_ATTEMPTS = 3
_SHORT_GRACE = {"disconnect-grace-ms": 1000}


def clean_restart(cell):
    worker = cell.busy_worker()
    cell.broker.primary.terminate()
    cell.broker.start()
    cell.carry_on(worker)


def killed_server(cell):
    worker = cell.busy_worker()
    cell.broker.primary.kill()
    cell.broker.start()
    cell.carry_on(worker)


def failover(cell):
    worker = cell.busy_worker(cell.broker.primary, cell.broker.standby)
    cell.broker.fail_over()
    cell.carry_on(worker)


def idle_proxy(cell):
    proxy = cell.enter_context(proxy_to(cell.broker.primary.port))
    worker = cell.busy_worker(proxy)
    until(proxy.closed_one.is_set)
    cell.carry_on(worker)


def frozen_worker(cell):
    """It never wakes, and its connections stay open."""
    os.killpg(cell.busy_worker().process.pid, signal.SIGSTOP)
    until(lambda: not cell.broker.open_polls())  # Its last one would take a marker.
    _replace_worker(cell)


def killed_worker(cell):
    cell.busy_worker().kill()
    _replace_worker(cell)


def _replace_worker(cell):
    spare = cell.worker()
    until(lambda: " ready." in spare.log)
    cell.release()


def crashing_task(cell):
    """Except in prefork it kills the worker, which is started again, as by systemd."""
    cell.send("crash")
    worker = cell.worker()
    until(lambda: cell.shop.starts("first"))
    if cell.pool == "prefork":
        return
    until(lambda: has_ended(worker))
    for _ in range(2 * _ATTEMPTS):  # Enough to show too many starts.
        if _survives(cell, cell.worker()):
            return


def _survives(cell, worker):
    until(lambda: has_ended(worker) or cell.broker.is_drained())
    return not has_ended(worker)


def warm_shutdown(cell):
    worker = cell.busy_worker()
    worker.process.terminate()
    until(lambda: "Warm shutdown" in worker.log)
    cell.run_beside_a_spare()
    cell.release()
    until(lambda: has_ended(worker))


@dataclass(frozen=True)
class Event:
    happen: Callable[[Cell], None]
    expected: Outcome = field(default_factory=Outcome)
    # felixresp's transport options. They shorten only what the event waits for.
    options: dict = field(default_factory=dict)
    needs_standby: bool = False


_RUN_AGAIN = Outcome(first=Task(2, "SUCCESS"))
# Celery marks the rest of a chain as failed too.
_FAILED = Outcome(Task(_ATTEMPTS, "FAILURE"), Task(0, "FAILURE"), errbacks=1)
EVENTS = {
    "clean-restart": Event(clean_restart),
    "killed-server": Event(killed_server),
    "failover": Event(failover, needs_standby=True),
    "idle-proxy": Event(idle_proxy),
    "frozen-worker": Event(frozen_worker, _RUN_AGAIN, {"heartbeat_timeout": 5}),
    "killed-worker": Event(killed_worker, _RUN_AGAIN, {"group_settings": _SHORT_GRACE}),
    "crashing-task": Event(
        crashing_task,
        _FAILED,
        {"group_settings": _SHORT_GRACE | {"max-attempts": _ATTEMPTS}},
    ),
    "warm-shutdown": Event(warm_shutdown),
}


def run(home, name, pool, broker_class, seconds=SECONDS):
    """Return the outcome of one cell on one broker. The logs stay below ``home``."""
    event = EVENTS[name]
    (folder := home / f"{name}-{pool}-{broker_class.scheme}").mkdir()
    with broker_class(folder) as broker:
        if event.needs_standby:
            broker.start_pair()
        else:
            broker.start()
        with Cell(folder, broker, pool, event.options, seconds) as cell:
            try:
                event.happen(cell)
                cell.drain()
            except AssertionError as error:  # A deadline. The tasks may show why.
                return cell.outcome(stuck_at=_caller_of_until(error))
            return cell.outcome()


def _caller_of_until(error):
    frames = traceback.extract_tb(error.__traceback__)
    caller = frames[[frame.name for frame in frames].index("until") - 1]
    return f"{caller.name}: {caller.line}"


def run_on_both(home, seconds, cell):
    """For a process that runs beside others."""
    with redirect_stdout(io.StringIO()):  # Shop prints the workers' logs.
        return [run(home, *cell, broker, seconds) for broker in (Felixresp, Redis)]

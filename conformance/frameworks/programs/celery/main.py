"""Celery with prefork workers: retry, countdown, results, chain, chord, priorities,
revoke, inspect, events, a killed worker, purge."""

import threading
import time

import harness as h
from celery import chord
from tasks import JOBS, RANKED, SLOW, add, app, broken, collect, note, slow, work


def worker(name, module, *options):
    h.start(
        name,
        "-m",
        "celery",
        "-A",
        module,
        "worker",
        "-n",
        f"{name}@{h.RUN}",
        "--loglevel=INFO",
        *options,
    )


def ready(name):
    h.wait(
        f"worker {name}",
        lambda: any(line.endswith("ready.") for line in h.marks(name + ".log")),
    )


def watch_events():
    with app.connection() as connection:
        handlers = {"*": lambda event: h.mark("events", event["type"])}
        app.events.Receiver(connection, handlers=handlers).capture(
            limit=None, timeout=None, wakeup=False
        )


def stop_when_idle(name):
    """Celery's prefork pool can hang, on Redis too, if SIGTERM comes as a task ends."""
    node = f"{name}@{h.RUN}"
    inspect = app.control.inspect([node], timeout=h.left())
    h.wait(f"worker {name} to be idle", lambda: inspect.active() == {node: []})
    h.stop(name)


def main():
    # Queued before any worker runs; with Redis 0 is the highest.
    for priority in (
        9,
        0,
        6,
        3,
    ):
        note.apply_async(("ranked", priority), queue=RANKED, priority=priority)
    rescued = slow.apply_async(queue=SLOW)
    threading.Thread(target=watch_events, daemon=True).start()
    worker("a", "tasks", "-Q", JOBS, "-c", "2", "-E")
    worker(
        "b", "tasks", "-Q", f"{RANKED},{SLOW}", "-c", "1", "--prefetch-multiplier", "1"
    )
    ready("a")
    ready("b")

    results = [
        work.apply_async((i, time.time() + 1.9), countdown=2)
        if i % 10 == 8
        else work.delay(i)
        for i in range(h.N)
    ]
    h.wait_for_jobs()
    h.check("results", [r.get(h.left()) for r in results], [i * 2 for i in range(h.N)])
    h.check("chain", (add.s(1, 2) | add.s(4) | add.s(8))().get(h.left()), 15)
    h.check(
        "chord, in order",
        chord(add.s(i, i) for i in range(12))(collect.s()).get(h.left()),
        list(range(0, 24, 2)),
    )
    h.check("failure", type(broken.delay().get(h.left(), propagate=False)), ValueError)

    a = f"a@{h.RUN}"
    inspect = app.control.inspect([a], timeout=h.left())
    h.check("inspect ping", inspect.ping(), {a: {"ok": "pong"}})
    h.check("inspect registered", "tasks.work" in inspect.registered()[a], True)
    app.control.revoke(
        "revoked-" + h.RUN, destination=[a], reply=True, timeout=h.left()
    )
    h.check("inspect revoked", inspect.revoked(), {a: ["revoked-" + h.RUN]})
    revoked = note.apply_async(("revoked", 1), task_id="revoked-" + h.RUN)
    h.wait("the state REVOKED", lambda: revoked.state == "REVOKED")
    h.wait(
        "events",
        lambda: (
            {"task-succeeded", "task-retried", "task-failed", "task-revoked"}
            <= set(h.marks("events"))
        ),
    )
    stop_when_idle("a")
    h.check(
        "the revoked job did not run, the chord's body once",
        (h.marks("revoked"), h.marks("chord")),
        ([], ["1"]),
    )

    h.wait("the slow job", lambda: h.marks("slow"))
    h.kill("b")
    worker(
        "c",
        "rescuer",
        "-Q",
        f"{RANKED},{SLOW}",
        "-c",
        "1",
        "--prefetch-multiplier",
        "1",
        "--without-mingle",
    )
    h.wait("the slow job again", lambda: len(h.marks("slow")) > 1)
    h.check("a killed worker's job", rescued.get(h.left()), "second worker")
    h.wait("the ranked jobs", lambda: len(h.marks("ranked")) >= 4)
    h.check("priorities", h.marks("ranked"), ["0", "3", "6", "9"])
    stop_when_idle("c")

    for _ in range(3):
        add.delay(0, 0)
    with app.connection() as connection:
        h.check("purge", connection.default_channel.queue_purge(JOBS), 3)


h.run("celery", main)

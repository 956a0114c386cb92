"""Dramatiq: retry, delay, results, a pipeline, a group with a callback, a mutex, a dead
letter, a killed worker, join and flush."""

import os
import time

import harness as h
from actors import add, alone, broken, broker, note, slow, work
from dramatiq import group
from dramatiq.results import ResultFailure


def worker(name, processes, queue):
    h.start(
        name,
        "-m",
        "dramatiq",
        "actors",
        "--processes",
        processes,
        "--threads",
        "4",
        "--queues",
        queue,
    )


def result(message):
    return message.get_result(block=True, timeout=int(h.left()) * 1000)


def main():
    rescued = slow.send()
    worker("a", "2", "default")
    worker("b", "1", "slow")
    h.wait("the slow job", lambda: h.marks("slow"))
    h.kill("b")
    h.check(
        "pipeline",
        result((add.message(1, 2) | add.message(4) | add.message(8)).run()),
        15,
    )
    messages = [
        work.send_with_options(args=(i, time.time() + 1.9), delay=2000)
        if i % 10 == 8
        else work.send(i)
        for i in range(h.N)
    ]
    for _ in range(4):
        alone.send()
    sums = group([add.message(i, i) for i in range(8)])
    sums.add_completion_callback(note.message("callback"))
    sums.run()
    dead = broken.send()
    h.wait_for_jobs()
    h.check("results", [result(m) for m in messages], [i * 2 for i in range(h.N)])
    h.check(
        "group",
        list(sums.get_results(block=True, timeout=int(h.left()) * 1000)),
        list(range(0, 16, 2)),
    )
    try:
        result(dead)
    except ResultFailure as e:
        h.check("failure", e.orig_exc_type, "ValueError")
    h.wait(
        "the callback and the mutex",
        lambda: h.marks("callback") and len(h.marks("mutex")) >= 8,
    )
    broker.join("default", timeout=int(h.left()) * 1000)
    h.check("one callback", h.marks("callback"), ["1"])
    h.check("mutex", h.marks("mutex"), ["in", "out"] * 4)
    h.check(
        "dead letter",
        broker.client.zrange(f"{broker.namespace}:default.XQ", 0, -1),
        [dead.options["redis_message_id"].encode()],
    )

    os.environ["RESCUER"] = "1"
    worker("c", "1", "slow")
    h.stop("a")
    h.wait("the slow job again", lambda: len(h.marks("slow")) > 1)
    h.check("a killed worker's job", result(rescued), "second worker")
    h.stop("c")
    add.send(0, 0)
    broker.flush_all()
    h.check("flush", broker.do_qsize("default"), 0)


h.run("dramatiq", main)

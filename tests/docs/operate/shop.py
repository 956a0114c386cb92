"""The queues that the examples in the operator's guides look at."""

from __future__ import annotations

import json
from typing import Any

from felixresp.tasks import App, ChildFailed, current_job
from felixresp.tasks.testing import InlineWorker

HOUR_MS = 3_600_000
BUSY = "SMTPDataError: 421 try again later"
TRACE = '\nTraceback (most recent call last):\n  File "shop.py", line 12, in send\n'


class Shop:
    def __init__(self, redis: Any, url: str) -> None:
        self.redis, self.url = redis, url
        self.ask = redis.execute_command

    def queue(self, name: str) -> None:
        self.redis.xgroup_create(name, "workers", 0, mkstream=True)
        self.ask("XCFGSET", name, "DUE-FIELD", "run_after")
        self.ask(f"XGROUP CONFIG SET {name} workers visibility-timeout-ms {HOUR_MS}")
        self.ask(f"XGROUP CONFIG SET {name} workers max-attempts 0")

    def mail(self, name: str, task: str = "send", **fields: str) -> str:
        call = {"task": f"shop.{task}", "args": json.dumps([f"{name}@example.com"])}
        return str(self.redis.xadd("mail", {"id": f"mail-{name}"} | call | fields))

    def start(self, name: str, task: str = "send") -> str:
        entry = self.mail(name, task)
        self.ask("XPOLL mail workers web-1")
        return entry

    def fail(self, name: str, reason: str = BUSY, task: str = "send") -> None:
        nack = f"XNACK mail workers FAIL IDS 1 {self.start(name, task)} DELAY {HOUR_MS}"
        self.ask(nack, "REASON", reason)

    def give_up(self, name: str, reason: str) -> None:
        nack = f"XNACK mail workers FATAL IDS 1 {self.start(name)}"
        self.ask(nack, "REASON", reason + TRACE + reason)

    def count(self, state: str, queue: str = "mail") -> int:
        if state == "dead":
            return int(self.ask(f"XDLQ LEN {queue} workers"))
        return len(self.ask(f"XJOB SCAN {queue} workers {state} 0 COUNT 999 JUSTID")[1])

    def every_state(self) -> None:
        """Three dead letters, and a retrying, running, waiting and scheduled job."""
        self.queue("mail")
        self.give_up("ann", "TimeoutError: no reply from 10.0.0.7")
        self.give_up("bob", "TimeoutError: no reply from 10.0.0.9")
        self.give_up("cid", "ValueError: no such mailbox")
        self.fail("dan")
        self.start("eve")
        self.mail("fay")
        self.mail("gus", "remind", run_after=f"+{HOUR_MS}")

    def outage(self) -> None:
        """45 retrying jobs of two tasks, and 30 finished jobs of a third."""
        self.queue("mail")
        for number in range(30):
            self.redis.xack("mail", "workers", self.start(f"reader{number}", "digest"))
        for number in range(40):
            self.fail(f"user{number}")
        for number in range(5):
            self.fail(f"buyer{number}", "KeyError: 'total'", "receipt")

    def full_memory(self) -> None:
        self.queue("mail")
        self.ask("XADD mail 1-0 to ann")
        result = json.dumps({"status": "SUCCESSFUL", "return_value": "x" * 50_000})
        for number in range(50):
            self.redis.set(f"{{mail}}:result:{number}", result, ex=600)
        self.ask("CONFIG SET maxmemory 2mb")

    def failed_orders(self) -> tuple[InlineWorker, list[str]]:
        """Two dead payments: order 17 has caught the failure, and order 18 died of it.
        Returns a worker, and the list of what it does from now on."""
        app, done = App(self.url), ["the bank is down"]

        @app.task(name="shop.charge", queue="payments", max_attempts=1)
        def charge(number: int) -> None:
            if "the bank is down" in done:
                raise ConnectionError(done[0])
            done.append(f"charged {number}")

        @app.task(name="shop.order", queue="orders")
        def order(number: int) -> None:
            job = current_job()
            job.step("reserve", done.append, f"reserved {number}")
            try:
                job.call("pay", charge.prepare(number))
            except ChildFailed:
                if number == 18:
                    raise
                job.step("release", done.append, f"released {number}")

        worker = InlineWorker(app)
        for number in (17, 18):
            call = {"task": "shop.order", "args": f"[{number}]"}
            self.redis.xadd("orders", call | {"id": f"order-{number}"})
            worker.run_until_empty()
        done.clear()
        return worker, done

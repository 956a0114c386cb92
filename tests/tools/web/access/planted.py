"""Jobs of every kind, with a different secret in each place that can hold one."""

from __future__ import annotations

import json
from contextlib import closing

from redis import Redis

from felixresp.tasks import App, current_job
from felixresp.tasks.testing import InlineWorker

MARK = "hush"  # Begins each secret.
ERROR = "an-error"
HOUR_MS = 3_600_000
# No page shows these, even without the flag.
NEVER_SHOWN = {"step-value", "signal"}


class Secrets:
    def __init__(self, url: str, redis: Redis) -> None:
        self.places: set[str] = set()
        self.sought = ["a-name", "celery-1"]  # A name, and IDs.
        self._redis, self._ask = redis, redis.execute_command
        self._tasks(url)
        self._stream("plain", {})
        self._stream("calls", {"task": "shop.call", "key": "a-key"})
        self._keys()
        self._frameworks()

    def at(self, place: str) -> str:
        self.places.add(place)
        return f"{MARK}-{place}."

    def _tasks(self, url: str) -> None:
        at, app = self.at, App(url)
        app.configure_queue("orders", history=100)

        @app.task(queue="orders", name="done")
        def done(_: str, note: str = "") -> str:
            current_job().step("a-step", lambda: note)
            return at("record-result")

        @app.task(queue="bare", name="bare")
        def bare() -> str:
            return at("result")

        @app.task(queue="children", name="child", max_attempts=1)
        def child(text: str) -> None:
            if "dead" in text:
                raise ConnectionError(ERROR)
            current_job().wait_for("never", str, timeout=3600)

        @app.task(queue="orders", name="parent", max_attempts=1)
        def parent(kind: str, note: str) -> None:  # noqa: ARG001
            job = current_job()
            job.step("reserve", at, "step-value")
            job.wait_for("go", str, timeout=3600)
            job.set_progress(at("progress"))
            job.gather("children", [child.prepare(at(f"{kind}-child"))])

        with closing(app):
            named = done.using(once="a-name")
            job = named.enqueue(at("record-args"), note=at("record-kwargs"))
            self.sought += job.id, bare.enqueue().id
            for kind in ("dead", "waiting"):
                job = parent.enqueue(kind, note=at(f"{kind}-parent"))
                job.signal("go", at("signal"))
            InlineWorker(app).run_until_empty()

    def _fields(self, place: str, own: dict[str, str]) -> dict[str, str]:
        fields = {**own, "args": json.dumps([self.at(f"{place}-args")])}
        if place.endswith("waiting"):  # Also under names that a record or child has.
            for name in ("headers", "unique", "parent", "steps", "result", "cut"):
                fields[name] = self.at(f"{place}-{name}")
            fields[self.at(f"{place}-name")] = "1"
        return fields

    def _stream(self, key: str, own: dict[str, str]) -> None:
        ask, ids = self._ask, {}
        ask("XGROUP CREATE", key, "g", 0, "MKSTREAM")
        ask("XCFGSET", key, "DUE-FIELD", "run_after")
        ask("XGROUP", "CONFIG", "SET", key, "g", "visibility-timeout-ms", HOUR_MS)
        for state in ("dead", "retrying", "running", "waiting", "scheduled"):
            fields = self._fields(f"{key}-{state}", own)
            due = {"run_after": f"+{HOUR_MS}"} if state == "scheduled" else {}
            ids[state] = self._redis.xadd(key, {**fields, **due})
        ask("XPOLL", key, "g", "w1", "COUNT", 3)
        ask("XNACK", key, "g", "FATAL", "IDS", 1, ids["dead"], "REASON", ERROR)
        ask("XNACK", key, "g", "FAIL", "IDS", 1, ids["retrying"], "DELAY", HOUR_MS)
        words = (
            word for pair in self._fields(f"{key}-cron", own).items() for word in pair
        )
        ask("XCRON", "SET", key, "yearly", "@yearly", "FIELDS", *words)

    def _keys(self) -> None:
        """The value of a key-field is shown, whatever the field's name."""
        self._ask("XGROUP CREATE keyed g 0 MKSTREAM")
        self._ask("XGROUP CONFIG SET keyed g key-field tenant")
        self._redis.xadd("keyed", {"tenant": "a-tenant", "body": self.at("keyed")})
        self._ask("XGROUP PAUSEKEY keyed g a-tenant")
        self._ask("XGROUP DESCRIBE keyed g")  # Reads ahead, as a timer would.

    def _frameworks(self) -> None:
        at, redis = self.at, self._redis
        headers = {"task": "celery.task", "id": "c-1", "kwargsrepr": "{}"}
        message = {"headers": {**headers, "argsrepr": at("celery-header")}}
        redis.xgroup_create("celery", "workers", "0", mkstream=True)
        stored = json.dumps({"body": at("celery-message")})
        redis.xadd("celery", {"task": "celery.task", "message": stored})
        result = {"status": "SUCCESS", "result": at("celery-result")}
        redis.set("celery-task-meta-celery-1", json.dumps(result))
        redis.rpush(
            "queue:default",
            json.dumps({**message, "body": at("celery-body")}),
            json.dumps({"class": "SidekiqJob", "jid": "s-1", "args": [at("sidekiq")]}),
            json.dumps({"class": at("no-job")}),
            at("element"),
        )

"""Each operation on a job has the same outcome through every way in."""

import json
import re
from dataclasses import dataclass, replace
from urllib.parse import urlencode

import pytest

from felixresp.client.round_trips import fields_of
from felixresp.client.step_format import Parent, join_key, steps_key
from felixresp.job_format import result_key
from felixresp.tasks import App
from tests.tools.jobs.conftest import HOUR_MS
from tests.tools.jobs.failures import create

pytestmark = pytest.mark.slow(everywhere=True)

OWN, DOWN, GIVEN_UP = "order-17", "OSError: down", "given up by default"
QUEUE = "key=shop&group=workers"


@dataclass(frozen=True)
class Outcome:
    state: str | None
    result: tuple[str, str | None] | None = None
    has_steps: bool = True
    child: str | None = "waiting"
    parent: str = "suspended"
    told_parent: str | None = None
    holds_key: bool = True


def dead(reason):
    told = {"parent": "waiting", "told_parent": reason}
    return Outcome("dead", ("FAILED", reason), **told, holds_key=False)


CANCELLED = Outcome(
    None,
    ("CANCELLED", None),
    has_steps=False,
    child=None,
    parent="waiting",
    holds_key=False,
)
REDRIVEN = replace(dead(DOWN), state="waiting", holds_key=True)
ONE, MANY = ("command", "page"), ("command_for_many", "page_for_many")
COMMANDS = "command", "command_for_many"
OPERATIONS = [
    ("run", "retrying", ONE + MANY, Outcome("waiting")),
    ("run", "suspended", ONE, Outcome("waiting")),
    ("retry", "retrying", COMMANDS, Outcome("waiting")),
    ("retry", "dead", COMMANDS, REDRIVEN),
    ("redrive", "dead", ONE + MANY, REDRIVEN),
    ("discard", "dead", ONE + MANY, replace(dead(DOWN), state="finished")),
    ("cancel", "waiting", ("library", *ONE, *MANY), CANCELLED),
    ("cancel", "retrying", ("library", *ONE, *MANY), CANCELLED),
    ("cancel", "suspended", ("library", *ONE, *MANY), CANCELLED),
    ("cancel", "running", ("library", *ONE), replace(CANCELLED, parent="suspended")),
    ("dead-letter", "retrying", ONE + MANY, dead(DOWN)),
    ("dead-letter", "running", ("page",), dead(GIVEN_UP)),
    ("dead-letter", "suspended", ("page",), dead(GIVEN_UP)),
]
BUTTONS = {
    "run": "Run now…",
    "cancel": "Cancel…",
    "dead-letter": "Dead-letter…",
    "redrive": "Retry this job…",
    "discard": "Discard…",
}


class Family:
    """A job with steps, a parent, a child, and a later job with the same key."""

    def __init__(self, redis, state):
        self.redis, self.ask = redis, redis.execute_command
        create(redis, ["orders", "shop", "parts"])
        self.ask("XGROUP", "CONFIG", "SET", "shop", "workers", "key-field", "key")
        self.parent = redis.xadd("orders", {"task": "order", "id": "parent"})
        self._bring_to("suspended", "orders", self.parent)
        redis.hset(steps_key("orders", "parent"), "entry", self.parent)
        parent = Parent("orders", "parent", self.parent, "ship", 0, 1).text()
        fields = {"task": "ship", "id": OWN, "key": "ann", "parent": parent}
        self.job = redis.xadd("shop", fields)
        self.later = redis.xadd("shop", {"task": "later", "key": "ann"})
        self.child = redis.xadd("parts", {"task": "pack", "id": "child"})
        steps = {"entry": self.job, "sent:pack:0": json.dumps([["parts", self.child]])}
        redis.hset(steps_key("shop", OWN), mapping=steps)
        self._bring_to(state, "shop", self.job)

    def _bring_to(self, state, key, id_):
        if state != "waiting":
            self.ask("XPOLL", key, "workers", "w1")
        wait = "IDS", 1, id_, "DELAY", HOUR_MS, "REASON"
        if state == "suspended":
            self.ask("XNACK", key, "workers", "SILENT", *wait, "a join", "SUSPEND")
        elif state in ("retrying", "dead"):
            self.ask("XNACK", key, "workers", "FAIL", *wait, DOWN)

    def _state(self, key, id_):
        return fields_of(self.ask("XJOB", "GET", key, "workers", id_)).get("state")

    def outcome(self):
        result = json.loads(self.redis.get(result_key("shop", OWN)) or "null")
        report = self.redis.hget(join_key("orders", "parent", "ship"), 0)
        state = self._state("shop", self.job)
        delivered = self.ask("XPOLL", "shop", "workers", "w2", "COUNT", 9) or ()
        return Outcome(
            state,
            result and (result["status"], result["error"]),
            bool(self.redis.exists(steps_key("shop", OWN))),
            self._state("parts", self.child),
            self._state("orders", self.parent),
            report and json.loads(report)["error"],
            self.later not in [job[0] for job in delivered],
        )


class Ways:
    """The ways to one job find it by its own ID, and the others by its task."""

    def __init__(self, request, operation, state):
        self.fixture = request.getfixturevalue
        self.operation, self.state = operation, state
        self.is_for_letters = operation in ("redrive", "discard")
        tool = "dead" if self.is_for_letters else "jobs"
        self.line = f"{tool} {operation} shop workers"

    def library(self):
        @App(self.fixture("server").url).task(name="ship", queue="shop")
        def ship() -> None: ...

        assert ship.get_result(OWN).cancel(any_state=True)

    def command(self):
        call, id_ = self.fixture("call"), OWN
        if self.is_for_letters:
            id_ = json.loads(call(f"jobs show shop {OWN} --json"))["id"]
        call(f"{self.line} {id_} --yes")

    def command_for_many(self):
        state = "" if self.is_for_letters else f"--state {self.state}"
        self.fixture("call")(f"{self.line} --task ship {state} --yes")

    def page(self):
        reader = self.fixture("reader")
        page = reader.get(f"/entry?{QUEUE}&id={OWN}")
        self._confirm(reader.get(page.links[BUTTONS[self.operation]]))

    def page_for_many(self):
        reader = self.fixture("reader")
        choice = ("do", self.operation), ("which", "match")
        if self.is_for_letters:
            form = reader.get(f"/dead?{QUEUE}&task=ship").forms["ask"]
            self._confirm(reader.get(f"/ask?{urlencode([*form.fields, *choice])}"))
        else:
            page = reader.get(f"/jobs?{QUEUE}&task=ship&state={self.state}")
            self._confirm(reader.send(page.forms["select"], *choice))

    def _confirm(self, question):
        assert self.is_for_letters or re.search(r"Jobs? ship\b", question.text)
        (route,) = question.forms.keys() & {"do", "job", "bulk"}
        self.fixture("reader").send(question.forms[route])


@pytest.mark.parametrize(
    ("operation", "state", "way", "expected"),
    [
        pytest.param(operation, state, way, expected, id=f"{operation}-{state}-{way}")
        for operation, state, ways, expected in OPERATIONS
        for way in ways
    ],
)
def test_every_way_has_the_same_outcome(request, operation, state, way, expected):
    family = Family(request.getfixturevalue("redis"), state)
    if state == "dead":
        Ways(request, "dead-letter", "retrying").command()

    getattr(Ways(request, operation, state), way)()

    assert family.outcome() == expected

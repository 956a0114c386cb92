"""Cancels and redrives of real workflows: no order is charged that nobody wants."""

import json
import re
from contextlib import closing, suppress
from itertools import count
from threading import Event
from unittest.mock import Mock

import pytest

from felixresp.cli.jobs import bulk
from felixresp.client.round_trips import run_trips
from felixresp.client.step_format import Parent, steps_key
from felixresp.tasks import App, ChildFailed, current_job
from felixresp.tasks.errors import JobOrphaned
from felixresp.tasks.execution import Delivery, Run
from felixresp.tasks.testing import InlineWorker
from felixresp.tools.queries.bulk import dead_letters
from felixresp.tools.queries.bulk.action import Action
from felixresp.tools.queries.bulk.survey import Selection
from felixresp.tools.queries.jobs import Job
from felixresp.tools.queries.queues.restart import Restart
from tests.docs.support.rules import printed
from tests.tools.jobs.test_steps import page_of, sign_in_as

pytestmark = pytest.mark.slow(everywhere=True)

ASK = "/ask?do=redrive&key=pay&group=workers&which=match"
WANTED = ["lenient", "lenient waits", "nested", "no child", "plain", "sibling"]
ORPHANS = ["caught", "caught nested waits", "caught waits", "discarded"]


class Shop:
    """The words in an order's name say what it does."""

    def __init__(self, url):
        self.app = app = App(url)
        self.is_up, self.charged, self.reserved, self.charge_ids = False, [], [], []
        self.work = InlineWorker(app).run_until_empty

        @app.task(queue="pay", name="charge", max_attempts=1)
        def charge(name: str) -> None:
            self.charge_ids.append(current_job().id)
            if not self.is_up:
                raise ConnectionError(name)
            self.charged.append(name)

        @app.task(queue="orders", name="bill")
        def bill(name: str) -> None:
            current_job().call("charge", charge.prepare(name))

        @app.task(queue="orders", name="pick")
        def pick() -> None:
            current_job().wait_for("picked", bool, timeout=3600)

        @app.task(queue="orders", name="order", max_attempts=1)
        def order(name: str) -> None:
            job = current_job()
            job.step("reserve", self.reserved.append, name)
            calls = [(bill if "nested" in name else charge).prepare(name)]
            calls += [pick.prepare()] if "sibling" in name else []
            try:
                job.gather("pay", calls, return_exceptions="lenient" in name)
            except ChildFailed:
                if "undone" in name:
                    job.step("release", self.reserved.remove, name)
                if "caught" not in name:
                    raise
            if "waits" in name:
                job.wait_for("go", bool, timeout=3600)

        self.charge, self.order = charge, order

    def place(self, name):
        job = self.order.enqueue(name)
        self.work()
        return job

    def entry_of(self, job):
        return self.app.server.call("HGET", steps_key("orders", job.id), "entry")

    def dead(self, queue):
        return self.app.server.call("XDLQ", "LEN", queue, "workers")

    def recover(self):
        self.is_up = True
        self.work()
        return sorted(self.charged)


@pytest.fixture
def shop(server, redis):  # noqa: ARG001
    with closing((one := Shop(server.url)).app):
        yield one


@pytest.fixture
def outage(shop, call):
    shop.charge.enqueue("no child")
    jobs = {name: shop.place(name) for name in WANTED + ORPHANS if name != "no child"}
    call(f"dead discard orders {jobs['discarded'].id} --yes")


@pytest.mark.parametrize(
    ("name", "advice"), [("caught", "discard"), ("plain", "redrive")]
)
def test_an_orphan_is_shown_with_other_advice(shop, call, name, advice):
    shop.place(name)

    last_line = call(f"dead show pay {shop.charge_ids[0]}").splitlines()[-1]
    assert f" it: felixresp dead {advice} pay workers " in last_line


def url_for(server, redis, rules):
    words = re.findall(r"\(.*?\)|\S+", rules)
    redis.execute_command("ACL SETUSER", "ann", "reset", "on", ">pw", *words)
    return server.url.replace("//", "//ann:pw@")


def cancel_as_producer(server, redis, job, *queues):
    rules = " ".join(printed("task-producer").for_queues(*queues).words)
    with closing((shop := Shop(url_for(server, redis, rules))).app):
        assert shop.order.get_result(job.id).cancel(any_state=True)


@pytest.mark.parametrize("way", ["library", "one", "many"])
@pytest.mark.parametrize("name", ["sibling", "lenient waits", "caught waits"])
def test_a_cancel_discards_dead_children(shop, server, redis, call, name, way):
    job = shop.place(f"nested {name}")
    assert shop.dead("pay") == shop.dead("orders") == 1

    if way == "library":
        cancel_as_producer(server, redis, job, "orders", "pay")
    else:
        which = job.id if way == "one" else "--state suspended --task order"
        call(f"jobs cancel orders {which} --yes")

    assert shop.dead("pay") == shop.dead("orders") == 0
    assert redis.keys("*:steps*") == []


def test_a_cancel_needs_no_permission_for_a_join_that_has_ended(shop, server, redis):
    cancel_as_producer(server, redis, shop.place("lenient waits"), "orders")


@pytest.mark.slow
@pytest.mark.usefixtures("outage")
@pytest.mark.parametrize(
    "line",
    [
        "dead redrive pay --all",
        "dead redrive pay --reason ConnectionError --from-start",
        "dead redrive pay --task charge",
        "dead redrive pay --all --limit 6",
        "jobs retry pay --all",
    ],
)
def test_orphans_are_left_out_unless_included(shop, call, monkeypatch, line):
    monkeypatch.setattr(dead_letters, "PAGE", 3)
    preview = call(f"{line} --dry-run")
    assert re.search("Left out: 4 children .* --include-orphans", preview)
    assert not re.search(r'charge\("(caught|discarded)|can only be discarded', preview)

    account = json.loads(call(f"{line} --yes --json").splitlines()[0])
    assert (account["found"], account["done"], account["orphans"]) == (6, 6, 4)
    assert shop.recover() == WANTED

    assert "Left out" not in call(f"{line} --yes --include-orphans")
    assert shop.recover() == sorted(WANTED + ORPHANS)


@pytest.mark.slow
@pytest.mark.usefixtures("outage")
@pytest.mark.parametrize("search", ["", "&q=charge&count=10"])
def test_the_dashboard_leaves_orphans_out_unless_included(shop, reader, redis, search):
    sign_in_as(reader, redis, "ops")
    question = reader.get(ASK + search)
    assert question.heading == "Retry 6 dead letters?"
    assert "Equivalent command" not in question.text
    assert "2 queued" in reader.send(question.forms["do"], ("limit", "2")).text
    assert "Left out: 4" in reader.send(reader.get(ASK + search).forms["do"]).text
    assert shop.recover() == WANTED

    question = reader.get(ASK + search)
    assert question.heading == "Only orphans match"
    reader.send(reader.get(question.links["Include the orphans…"]).forms["do"])
    assert shop.recover() == sorted(WANTED + ORPHANS)


@pytest.mark.parametrize("command", ["dead redrive", "jobs retry"])
@pytest.mark.parametrize("flag", ["", "--from-start"])
def test_a_named_orphan_needs_the_flag_too(shop, server, redis, call, command, flag):
    shop.place("caught")
    url = url_for(server, redis, " ".join(printed("ops").words))
    line = f"{command} pay {shop.charge_ids[0]} {flag} --yes --url {url}"

    assert re.search("Left out: 1 child .* --include-orphans", call(line, status=1))
    assert shop.recover() == []

    call(f"{line} --include-orphans")
    assert shop.recover() == ["caught"]


def test_ticked_orphans_are_left_out_unless_included(shop, reader):
    for name in "caught", "caught waits", "plain":
        shop.place(name)
    ticked = "".join(f"&id={id_}" for id_ in shop.charge_ids)

    question = reader.get(f"/ask?do=redrive&key=pay{ticked}")
    assert question.heading == "Retry 1 dead letter?"
    reader.send(question.forms["do"])
    assert shop.recover() == ["plain"]

    shop.is_up = False
    shop.place("caught but not ticked")
    question = reader.get(f"/ask?do=redrive&key=pay{ticked.rpartition('&')[0]}")
    reader.send(reader.get(question.links["Include the orphans…"]).forms["do"])
    assert shop.recover() == ["caught", "caught waits", "plain"]


@pytest.mark.slow
@pytest.mark.usefixtures("outage")
@pytest.mark.parametrize("queues", [["pay"], ["pay", "orders"], ["orders", "pay"]])
def test_the_worker_returns_orphans_to_the_dead_letters(shop, redis, call, queues):
    for queue in queues:
        redis.execute_command(f"XDLQ REDRIVE {queue} workers ALL")

    assert shop.recover() == WANTED
    assert shop.dead("pay") == len(ORPHANS)
    assert "JobOrphaned: the job's parent" in call("dead list pay")


def test_an_orphans_child_stops_before_its_redriven_parent_has_run(shop, redis):
    shop.place("caught nested")
    redis.execute_command("XDLQ REDRIVE orders workers ALL")
    redis.execute_command("XPOLL orders workers another-worker")
    redis.execute_command("XDLQ REDRIVE pay workers ALL")

    assert (shop.recover(), shop.dead("pay")) == ([], 1)


def test_an_orphan_leaves_its_dead_parent_alone(shop, redis):
    shop.place("caught nested")
    (steps,) = redis.keys("{orders}:*:steps")
    redis.hset(steps, "override", "orphan")  # As an interrupted redrive leaves it.
    redis.execute_command("XDLQ REDRIVE pay workers ALL")
    (attempt,) = shop.work()

    assert (attempt.task, type(attempt.error)) == ("charge", JobOrphaned)


def test_an_included_orphan_retries_its_own_children(shop, call):
    shop.place("caught nested")
    call("dead redrive orders --all --yes --include-orphans")

    assert shop.recover() == ["caught nested"]


@pytest.mark.parametrize(("name", "queue"), [("", "pay"), ("nested", "orders")])
def test_the_flag_holds_for_one_redrive(shop, redis, call, name, queue):
    shop.place(f"caught {name}")
    call(f"dead redrive {queue} --all --yes --include-orphans")
    shop.work()
    assert len(shop.charge_ids) == 2

    redis.execute_command(f"XDLQ REDRIVE {queue} workers ALL")
    assert shop.recover() == []


def test_the_flag_ends_when_an_operator_gives_the_job_up(shop, redis, call):
    shop.place("caught")
    call("dead redrive pay --all --yes --include-orphans")
    ((entry_id, *_),) = shop.app.server.call("XPOLL", "pay", "workers", "w")
    redis.execute_command(f"XNACK pay workers FAIL IDS 1 {entry_id} DELAY 3600000")
    call(f"jobs dead-letter pay {entry_id} --yes")

    redis.execute_command("XDLQ REDRIVE pay workers ALL")
    assert shop.recover() == []


@pytest.mark.parametrize(
    ("queues", "charged"), [(["pay"], []), (["pay", "orders"], ["plain"])]
)
def test_a_worker_stops_if_it_may_not_read_the_parent(
    shop, server, redis, queues, charged
):
    @shop.app.task(queue="unreadable", name="grandparent")
    def grandparent() -> None:
        current_job().call("order", shop.order.prepare("plain"))

    grandparent.enqueue()
    shop.work()
    redis.execute_command("XDLQ REDRIVE pay workers ALL")
    rules = " ".join(printed("task-worker").for_queues(*queues).words)

    with closing((limited := Shop(url_for(server, redis, rules))).app):
        limited.is_up = True
        (entry,) = shop.app.server.call("XPOLL", "pay", "workers", "limited")
        ending = Run(limited.app, Delivery.read("pay", "pay", entry), Event()).call()

    assert limited.charged == charged
    assert charged or b"may not read the job's parent" in ending.settlement.reason


@pytest.mark.parametrize(
    "line", ["dead redrive pay {}", "dead redrive pay --all", "jobs retry pay {}"]
)
def test_only_ignore_undo_continues_after_an_undo(shop, server, redis, call, line):
    @shop.app.task(queue="pay", name="settle")
    def settle() -> None:
        job = current_job()
        job.step("charge", effects.append, "charged")
        try:
            effects.remove("reported")
        except ValueError:
            job.step("report", effects.extend, ["reported"] * 9)
            raise
        job.step("ship", effects.append, "shipped")

    @shop.app.task(queue="orders", name="parent")
    def parent() -> None:
        current_job().call("settle", settle.prepare())

    effects = []
    job = parent.enqueue()
    child_id = shop.work()[0].id
    url = url_for(server, redis, " ".join(printed("ops").words))

    for flag in "", "--include-orphans", "--ignore-undo":
        assert "shipped" not in effects
        call(f"{line.format(child_id)} {flag} --yes --url {url}")
        shop.work()

    assert job.result(0) is None
    assert (effects.count("charged"), effects.count("shipped")) == (1, 1)
    assert redis.keys("*:steps*") == []


@pytest.mark.parametrize("command", ["dead redrive", "jobs retry"])
def test_a_failure_is_caught_during_the_question(shop, call, monkeypatch, command):
    shop.place("caught sibling")

    def confirm(*_):
        monkeypatch.setattr(bulk, "confirmed", lambda *_: True)
        call("jobs cancel orders --state suspended --task pick --yes")
        return shop.work()

    monkeypatch.setattr(bulk, "confirmed", confirm)

    assert "Left out: 1 child" in call(f"{command} pay --all")
    assert shop.recover() == []


@pytest.mark.slow
@pytest.mark.usefixtures("outage")
@pytest.mark.parametrize(
    ("keys", "charged"),
    [("~pay ~orders", WANTED), ("~pay", ["lenient", "lenient waits", "no child"])],
)
def test_a_child_in_doubt_is_left_out(shop, server, redis, call, keys, charged):
    shop.place("undone")
    shop.place(f"undone after a long error {'x' * 50_000}")
    url = url_for(server, redis, f"{keys} +@consume +@manage")

    assert "may not check" in call(f"dead redrive pay --all --yes --url {url}")
    assert shop.recover() == charged


def test_a_child_is_left_out_when_its_parents_steps_have_expired(shop, redis, call):
    redis.delete(steps_key("orders", shop.place("undone").id))

    assert "Left out: 1 child" in call("dead redrive pay --all --yes")
    assert shop.recover() == []


def test_a_child_waits_for_an_answer_about_its_parent(shop, redis, monkeypatch):
    shop.place("plain")
    redis.execute_command("XDLQ REDRIVE pay workers ALL")
    (entry,) = shop.app.server.call("XPOLL", "pay", "workers", "w")
    monkeypatch.setattr(shop.app.server, "send", Mock(side_effect=OSError))

    run = Run(shop.app, Delivery.read("pay", "pay", entry), Event())

    assert (run.refusal.outcome, run.refusal.settlement.mode) == ("postponed", "SILENT")


def test_a_field_parent_of_another_kind_makes_no_orphan(redis, call):
    redis.xgroup_create("pay", "workers", 0, mkstream=True)
    its_own_parent = Parent("pay", "x", "1-0", "step", 0, 1).text()
    redis.hset(steps_key("pay", "x"), "entry", "1-0")
    for id_, parent in (("1-0", its_own_parent), ("2-0", '["a","b"]')):
        redis.xadd("pay", {"parent": parent}, id_)
        redis.execute_command(f"XNACK pay workers FATAL IDS 1 {id_} FORCE")

    assert call("dead redrive pay --all --yes") == "2 redriven.\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "dead redrive orders --all",
        "dead redrive orders {}",
        "jobs retry orders --all",
        "jobs retry orders {}",
        "page",
    ],
)
def test_a_redrive_from_the_start_forgets_everything(shop, call, reader, redis, line):
    job = shop.place(name := "nested waits")
    job.signal("go", True)
    sign_in_as(reader, redis, "ops")

    for shop.is_up in (False, True):
        if line == "page":
            link = page_of(reader, shop.entry_of(job), "orders").links
            reader.send(reader.get(link["Retry from the start…"]).forms["do"])
        else:
            call(f"{line.format(job.id)} --from-start --yes")
        assert shop.dead("pay") == shop.dead("orders") == 0
        assert not redis.exists(f"{{orders}}:result:{job.id}")
        shop.work()

    assert (shop.reserved, shop.charged) == ([name] * 3, [name])
    assert len(set(shop.charge_ids)) == 3
    assert "suspended, not dead" in call(
        f"jobs retry orders {job.id} --from-start", status=1
    )
    job.signal("go", True)
    shop.work()
    assert redis.keys("*:steps*") == []


@pytest.mark.parametrize("command", ["dead redrive", "jobs retry"])
def test_a_restart_waits_for_the_code_of_old_children(shop, call, redis, command):
    shop.place("plain")
    call("dead redrive pay --all --yes")
    ((child, *_),) = redis.execute_command("XPOLL pay workers w1 CANCELLABLE")
    line = f"{command} orders --all --from-start --yes"

    for _ in range(2):
        assert "1 job is still dead" in call(line, status=1)
    redis.xack("pay", "workers", child)
    call(line)

    assert shop.recover() == ["plain"]


def restarting(entry_id):
    job = Job(entry_id.encode(), key=b"orders")
    selection = Selection.of(b"workers", "dead", [job])
    for step in Action("redrive", selection, Restart()).steps():
        yield from step


@pytest.mark.slow
def test_an_interrupted_restart_can_be_repeated(shop, call):
    for trips in count(0, 2):
        shop.is_up = False
        job = shop.place(name := f"nested {trips}")
        with suppress(StopIteration):
            run = restarting(shop.entry_of(job))
            commands = next(run)
            for _ in range(trips):
                commands = run.send(shop.app.server.send(commands) if commands else [])
        if not shop.dead("orders"):
            break
        call(f"dead redrive orders {job.id} --from-start --yes")
        call("dead redrive pay --all --yes")
        assert (shop.recover().count(name), shop.reserved.count(name)) == (1, 2)
    assert trips > 5


def test_a_job_that_another_redrives_first_keeps_its_steps(shop, redis):
    job = shop.place("plain")
    steps = redis.hgetall(key := steps_key("orders", job.id))

    def send(commands):
        if any("REDRIVE" in command for command in commands):
            redis.execute_command("XDLQ REDRIVE orders workers ALL")
        return shop.app.server.send(commands)

    run_trips(restarting(shop.entry_of(job)), send)

    assert redis.hgetall(key) == steps
    assert shop.recover() == shop.reserved == ["plain"]

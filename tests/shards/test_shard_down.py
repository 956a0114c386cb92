"""Every tool, page and library call while one of two shards is hung or dead.

Each answers for the healthy queues, as one of the manual's users, and names the shard.
"""

from __future__ import annotations

import asyncio
import inspect
import os
import re
import signal
import subprocess
import sys
import threading
from argparse import _SubParsersAction
from base64 import b64encode
from contextlib import ExitStack, closing, contextmanager, suppress
from datetime import timedelta
from unittest.mock import patch

import pytest
import redis
from kombu.exceptions import OperationalError

from felixresp.cli.subcommands import SUBCOMMANDS
from felixresp.client.partitions import partition_for, partition_keys
from felixresp.tasks import App, Job, Task
from felixresp.tasks.job import once
from felixresp.tools.web.access.public_url import PublicURL
from felixresp.tools.web.application import Application
from felixresp.worker import Worker
from tests.celery.running import Shop
from tests.docs.support.rules import printed
from tests.router.running import Plain
from tests.shards import outage_app
from tests.shards.nodes import Node, key_in
from tests.support.repository import ROOT
from tests.support.server_process import HOST, environment
from tests.support.sweeps import long_after
from tests.support.waiting import WAIT_S, until
from tests.tools.web.reader import Reader

# The arguments. {q} is a queue: see fill() for its jobs.
TOOLS = {
    "queues": ["", "--json", "{q}"],
    "tasks": ["", "{q}"],
    "explain": ["{q}", "{q} workers 1-0"],
    "find": ["1-0"],
    "workers": ["", "{q}"],
    "cron list": ["", "{q}"],
    "cron run": ["{q} yearly --yes"],
    "jobs list": ["{q}"],
    "jobs show": ["{q} 4-0"],
    "jobs summary": ["{q}"],
    "jobs run": ["{q} {ticket} --yes"],
    "jobs retry": ["{q} 1-0 --yes"],
    "jobs dead-letter": ["{q} {other_ticket} --yes"],
    "jobs enqueue": ["{q} send --yes"],
    "dead list": ["", "--json", "{q}"],
    "dead show": ["{q} workers 2-0"],
    "dead redrive": ["{q} workers 2-0 --yes"],
    "dead discard": ["{q} workers --all --yes"],
    "jobs cancel": ["{q} 5-0 --yes", "{q} --all --yes"],
    "pause": ["{q} --yes", "{q} --key c7 --yes"],
    "keys": ["{q}"],
    "resume": ["{q} --yes", "{q} --key c7 --yes"],
}
OTHER_TOOLS = {
    *("copy", "web", "worker"),  # Below.
    *("ping", "backup"),  # They need all shards: test_health.py and test_backup.py.
    *("restore", "repair", "move", "shards list", "shards grow"),  # They open a store.
    "reset-users",  # So does this one.
    *("completion", "help", "test"),
}
_GROUP = "key={q}&group=workers"
# The query, and the form that is then sent.
PAGES = {
    "": ("", ""),
    "search": ("q=1-0", ""),
    "workers": ("", ""),
    "cron": ("", ""),
    "tasks": ("key={q}", ""),
    "queue": ("key={q}", ""),
    "list": ("key=%7B{q}%7Dlist", ""),
    "dead": (_GROUP, ""),
    "keys": (_GROUP, ""),
    "key": (f"{_GROUP}&do=pause&job_key=c7", "key"),
    "entry": (f"{_GROUP}&id=1-0", ""),
    "children": ("key={q}&id=1-0", ""),
    "cron-run": ("key={q}&name=yearly", "cron-run"),
    "ask": (f"{_GROUP}&do=discard&id=2-0", "do"),
    "job": (f"{_GROUP}&do=cancel&id=5-0", "job"),
    "enqueue": (_GROUP, "enqueue"),
    "jobs": (f"{_GROUP}&state=waiting", "select"),
}
# What a person adds to a form. It leads to a question, with the form named last.
TYPED = {
    "enqueue": ([("task", "send")], "enqueue"),
    "select": ([("do", "cancel"), ("which", "match")], "bulk"),
}
OTHER_ROUTES = {"metrics", "sign-in", "sign-out", "static", "bulk", "live"}
# Each gets a task and its scheduled job. The async twins are called too.
CALLS = {
    "enqueue": lambda task, _: (task, 1),
    "enqueue_many": lambda task, _: (task.app, [task.prepare(1)]),
    "set_up": lambda task, _: (task.app, task.queue.name),
    "get_result": lambda task, job: (task, job.id),
    "find": lambda task, _: (task, "order"),
    "state": lambda _, job: (job,),
    "refresh": lambda _, job: (job,),
    "signal": lambda _, job: (job, "paid"),
    "cancel": lambda _, job: (job,),
    "free_name": lambda task, _: (ended_job_with_a_name(task),),
    "result": lambda task, _: (Job(task, "done"),),
}
LOCAL_CALLS = {
    *("close", "task", "cron", "configure_queue", "queue", "find_task", "using"),
    *("around_enqueue", "around_run", "on_failure", "on_start", "on_stop", "prepare"),
    *("check_arguments", "result_commands", "relay_commands", "gives_up", "key"),
}


def test_no_tool_route_or_call_is_left_out():
    tools = set()
    for name, command in SUBCOMMANDS.items():
        actions = command.load().parser()._actions
        nested = [one.choices for one in actions if isinstance(one, _SubParsersAction)]
        tools |= {f"{name} {word}" for word in nested[0]} if nested else {name}
    assert tools == {*TOOLS, *OTHER_TOOLS}

    forms = {form for _, form in PAGES.values() if form}
    for route in Application(f"redis://{HOST}", PublicURL()).build().router.routes():
        walked = forms if route.method == "POST" else PAGES
        assert route.resource.canonical[1:] in {*walked, *OTHER_ROUTES}

    for kind in App, Task, Job:
        for name, _ in inspect.getmembers(kind, inspect.isfunction):
            is_known = name in LOCAL_CALLS or name.removeprefix("a") in CALLS
            assert is_known or name.startswith("_")


def fill(client, key):
    """Dead letters 1-0 to 3-0, running 4-0, waiting 5-0 and 6-0. Return tickets."""
    run = client.execute_command
    run("XGROUP", "CREATE", key, "workers", 0, "MKSTREAM")
    run("XGROUP", "CONFIG", "SET", key, "workers", "key-field", "key")
    run("XCFGSET", key, "DUE-FIELD", "run_after")
    for number in range(1, 7):
        run("XADD", key, f"{number}-0", "task", "send")
    run("XPOLL", key, "workers", "ann", "COUNT", 4)
    run("XNACK", key, "workers", "FATAL", "IDS", 3, "1-0", "2-0", "3-0")
    run("XCRON", "SET", key, "yearly", "0 0 1 1 *", "FIELDS", "task", "send")
    run("RPUSH", f"{{{key}}}list", "job")
    schedule = "XADD", key, "*", "task", "send", "run_after", 9 * 10**12
    return {"ticket": run(*schedule), "other_ticket": run(*schedule)}


def add_users(client):
    """The manual's, without passwords. Its queue ``mail`` stands for any."""
    for user in "viewer", "ops", "prometheus", "task-worker", "task-producer":
        name, words = user.removeprefix("task-"), printed(user).for_queues("?*").words
        client.execute_command("ACL SETUSER", name, "on", "nopass", *words)


class Outage:
    def __init__(self, node, shard, shop):
        self.node, self.shard, self.shop = node, shard, shop
        self.named = f"shard {shard} is down"
        self.healthy_db, self.lost_db = (1, 2) if shard == 0 else (2, 1)
        self.partition = partition_keys("wide", 2)[1 - shard]

    def queues(self, prefix):
        """A healthy one, and one in the shard that is down."""
        return key_in(1 - self.shard, 2, prefix), key_in(self.shard, 2, prefix)

    def url(self, user="default", db=0):
        return f"redis://{user}:any@{HOST}:{self.node.port}/{db}"

    def client(self, db=0):
        return redis.Redis(HOST, self.node.port, db, decode_responses=True, protocol=2)

    def celery_worker(self, prefix, *flags):
        queues = f"--queues={','.join(self.queues(prefix))}"
        return self.shop.worker(queues, "-E", f"-n{prefix}", *flags, grace={})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("how", "shard"), long_after(1, [("SIGSTOP", 0), ("SIGKILL", 1)])
)
@patch("felixresp.worker.client._OUTAGE_MAX_S", 3)  # It does not apply to a shard.
@patch("felixresp.cli.admin.invocation._FAILOVER_S", 0)
def test_everything(how, shard, tmp_path, tool, caplog):
    """One outage serves all checks, since it takes seconds to count as one."""
    with (
        Node(tmp_path / "data") as node,
        Shop(tmp_path, node.port) as shop,
    ):
        outage = Outage(node, shard, shop)
        celery = {"early": outage.celery_worker("early", "--without-mingle", "-c3")}
        with outage.client() as client:
            add_users(client)
            for key in *partition_keys("wide", 2), *outage.queues("mail"):
                fill(client, key)
        for queue in outage.queues("early"):
            shop.send("hold", queue, queue=queue)
        until(lambda: len(shop.starts()) == 2)
        pid = node.children()[f"shard {shard}"]

        with stream_worker(outage) as finish_job:
            os.kill(node.server.pid, signal.SIGSTOP)  # So that it restarts nothing.
            os.kill(pid, signal.Signals[how])
            finish_job()  # Its ack meets the outage, as does that of Celery's task.
            shop.release(outage.queues("early")[1])
            celery["late"] = outage.celery_worker("late", "-Pthreads")
            old_client = shop.enter_context(Plain(node.port))
            old_client.post("XOVERVIEW")  # The router holds it for seconds.
            check_tools(outage, tool)
            check_partitions(outage, tool)
            check_pages(outage)
            check_metrics(outage)
            check_protocol(outage, old_client)
            check_library_calls(outage, caplog)
            check_task_worker(outage, tmp_path)
            check_celery(outage, celery)
            check_stream_worker(outage)
            os.kill(pid, signal.SIGCONT)
            os.kill(node.server.pid, signal.SIGCONT)
            check_celery_afterwards(outage, celery)


@pytest.mark.slow
@patch("felixresp.cli.admin.invocation._FAILOVER_S", WAIT_S)
def test_a_tool_waits_for_a_failover_of_its_shard(tmp_path, tool):
    with Node(tmp_path) as node, redis.Redis(HOST, node.port) as client:
        client.xgroup_create(key := key_in(0, 2), "workers", mkstream=True)
        os.kill(pid := node.children()["shard 0"], signal.SIGSTOP)

        with patch("felixresp.cli.admin.invocation.SystemClock") as clock:
            clock().sleep = lambda _: os.kill(pid, signal.SIGCONT)
            status, _, errors = tool(f"pause {node.url} {key} workers --yes")

        assert (status, errors) == (0, "")


@pytest.mark.slow
def test_jobs_without_a_key_avoid_a_shard_until_it_is_back(tmp_path):
    lost, healthy = partition_keys("wide", 2)
    key = next(k for k in map(str, range(100)) if partition_for("wide", 2, k) == lost)
    with Node(tmp_path) as node, redis.Redis(HOST, node.port) as client:
        add_users(client)
        app, tasks = outage_app.create(Outage(node, 0, None).url("producer"), ["wide"])
        task = tasks["wide"]

        def enqueue_batch():
            with suppress(redis.ConnectionError):
                return app.enqueue_many([task.prepare(n) for n in range(50)])

        with closing(app), patch("felixresp.tasks.connection.OUTAGE_MAX_S", 0):
            os.kill(pid := node.children()["shard 0"], signal.SIGSTOP)
            until(enqueue_batch)
            before = client.xlen(healthy)
            for name in ("enqueue", "aenqueue", "aenqueue_many") * 20:
                call(name, task, None)
            assert client.xlen(healthy) == before + 60
            with pytest.raises(redis.ConnectionError, match="shard 0 is down"):
                task.using(key=key).enqueue(1)

            os.kill(pid, signal.SIGCONT)
            until(lambda: enqueue_batch() and client.xlen(lost) > 0)


@pytest.fixture
def tool(capsys):
    def run(line):
        name, *words = line.split()
        status = SUBCOMMANDS[name].load().run(words)
        return status, *capsys.readouterr()

    return run


def check_tools(outage, tool):
    healthy, _ = outage.queues("tools")
    _, lost = outage.queues("mail")
    lines = [f"{name} {words}" for name, each in TOOLS.items() for words in each]
    for db in 0, outage.healthy_db:
        with outage.client(db) as client:
            tickets = fill(client, healthy)
        for line in lines:
            typed = line.format(q=healthy, **tickets)
            status, out, err = tool(f"{typed} --url {outage.url('ops', db)}")
            assert status != 1, (line, err)
            assert out, line
            assert (outage.named in err) == (db == 0), line
    for line in lines:
        typed = line.format(q=lost, **tickets)
        for db in (0, outage.lost_db) if "{q}" in line else (outage.lost_db,):
            status, out, err = tool(f"{typed} --url {outage.url('ops', db)}")
            assert (status, out, outage.named in err) == (1, "", True), (line, err)
    for db in 0, outage.lost_db:
        status, _, err = tool(
            f"copy {outage.url(db=db)} {outage.url(db=outage.healthy_db)}"
        )
        assert (status, outage.named in err) == (1, True)


def check_partitions(outage, tool):
    """A part of a queue is shown, but not taken for the whole."""
    url = f"--url {outage.url('ops')}"
    assert outage.named in tool(f"queues wide {url}")[1].lower()
    assert tool(f"explain wide {url}")[0] == 0
    for line in "pause wide --yes", "jobs cancel wide --all --yes", "jobs summary wide":
        status, out, err = tool(f"{line} {url}")
        assert (status, out) == (1, "")
        assert outage.partition.removeprefix("wide") in err
    assert tool(f"jobs cancel {outage.partition} --all --yes {url}")[0] == 0


def check_pages(outage):
    healthy, _ = outage.queues("pages")
    _, lost = outage.queues("mail")
    for db in 0, outage.healthy_db:
        with outage.client(db) as client, Reader(f"{outage.node.url}/{db}") as reader:
            fill(client, healthy)
            reader.sign_in("ops", "any")
            for route, (query, form) in PAGES.items():
                pages = [reader.get(f"/{route}?{query.format(q=healthy)}")]
                typed, question = TYPED.get(form, ((), ""))
                if form:
                    pages.append(reader.send(pages[-1].forms[form], *typed))
                if question:
                    pages.append(reader.send(pages[-1].forms[question]))
                for page in pages:
                    assert page.status == 200, (route, page.text)
                    assert (outage.named in page.text.lower()) == (db == 0), route
            assert reader.send(page.forms["sign-out"]).status == 200
    for db in 0, outage.lost_db:
        with Reader(f"{outage.node.url}/{db}") as reader:
            reader.sign_in("viewer", "any")
            for route, (query, _) in PAGES.items():
                if db or "{q}" in query:
                    page = reader.get(f"/{route}?{query.format(q=lost)}")
                    assert (page.status, page.heading.lower()) == (503, outage.named)


def check_metrics(outage):
    basic = f"Basic {b64encode(b'prometheus:any').decode()}"
    for db in outage.lost_db, 0:
        with Reader(f"{outage.node.url}/{db}") as reader:
            text = reader.get("/metrics", Authorization=basic).html
        assert "\nfelixresp_up 1.0" in text
        assert f'felixresp_shard_up{{shard="{outage.shard}"}} 0.0' in text
        assert not re.search(r"(?m)^felixresp_(\w+_total|waiting_entries) ", text)
    assert f'felixresp_shard_up{{shard="{1 - outage.shard}"}} 1.0' in text
    busy = re.findall(r'felixresp_shard_busy_seconds_total{shard="(\d)"}', text)
    assert busy == [str(1 - outage.shard)]
    assert "\nfelixresp_node_memory_bytes{node=" in text
    assert f'stream="{outage.queues("mail")[0]}"' in text


def check_protocol(outage, old):
    """Only a client that asks for it gets partial answers."""
    healthy, lost = outage.queues("mail")
    with Plain(outage.node.port) as new:
        assert old.read().raw.startswith(b"-TRYAGAIN")  # To XOVERVIEW.
        assert healthy.encode() in old.one(f"XOVERVIEW MATCH {healthy}")
        new.one("PING felixresp-fail-fast")
        assert b"missing-shards" in new.one("XOVERVIEW")
        new.post(f"XLEN {lost}", f"DEL {healthy}")
        assert new.read().raw == f"-LOADING {outage.named}\r\n".encode()
        assert new.is_closed()
        assert old.one(f"EXISTS {healthy}") == b":1\r\n"


def ended_job_with_a_name(task):
    """Return its handle, also where its shard is down."""
    queue, value = task.queue.name, "1-0 ended scheduled"
    job = once.named_job(task, queue, "ended", value)
    with suppress(redis.ConnectionError):
        task.app.server.call("SET", once._name_key(queue, task.name, "ended"), value)
    return job


def call(name, task, job):
    owner, *args = CALLS[name.removeprefix("a")](task, job)
    result = getattr(owner, name)(*args)
    return asyncio.run(result) if inspect.iscoroutine(result) else result


@patch("felixresp.tasks.connection.OUTAGE_MAX_S", 0)
def check_library_calls(outage, caplog):
    healthy, lost = outage.queues("calls")
    names = [*CALLS, *(f"a{name}" for name in CALLS if name != "set_up")]
    for db, queue in (0, healthy), (outage.healthy_db, lost):
        with outage.client(db) as client:
            client.set(
                f"{{{queue}}}:result:done", '{"status":"SUCCESSFUL","return_value":1}'
            )
        for name in names:
            user = "worker" if name == "set_up" else "producer"
            app, tasks = outage_app.create(outage.url(user, db), [healthy, lost])
            with closing(app):
                job = tasks[queue].using(run_after=timedelta(hours=1)).enqueue(1)
                assert call(name, tasks[queue], job) is not False
    assert f"{outage.named}: creating the queue {healthy}" in caplog.text
    for db in 0, outage.lost_db:
        app, tasks = outage_app.create(outage.url("producer", db), [lost])
        with closing(app):
            for name in names:
                with pytest.raises(redis.ConnectionError, match=outage.named):
                    call(name, tasks[lost], Job(tasks[lost], job.id))


def check_task_worker(outage, tmp_path):
    queues, log = [*outage.queues("tasks"), "wide"], tmp_path / "log"
    words = "worker", "tests.shards.outage_app:app", "--processes=1"
    variables = {"OUTAGE_APP": " ".join([outage.url("worker"), *queues])}
    app, tasks = outage_app.create(outage.url(), queues)
    keys = map(str, range(100))
    key = next(k for k in keys if partition_for("wide", 2, k) == outage.partition)
    with closing(app), ExitStack() as stack:
        worker = subprocess.Popen(
            [sys.executable, "-m", "felixresp", *words],
            cwd=ROOT,
            env=environment() | variables,
            stderr=stack.enter_context(log.open("w")),
        )
        stack.callback(worker.wait)
        stack.callback(worker.kill)
        assert tasks[queues[0]].enqueue(7).result(WAIT_S) == 7
        assert tasks["wide"].using(key=key).enqueue(8).result(WAIT_S) == 8
        until(lambda: outage.named in log.read_text())


@contextmanager
def stream_worker(outage):
    """Its only slot has a job of the shard that will fail, until the test ends it."""
    worker = Worker(outage.url(), max_outage=3)  # It does not apply to a shard.
    began, may_end = threading.Event(), threading.Event()

    @worker.on("events", partitions=2)
    def handle(_job):
        began.set()
        may_end.wait(WAIT_S)

    with outage.client() as client:
        client.xadd(partition_keys("events", 2)[outage.shard], {"n": 1})
    thread = threading.Thread(target=lambda: asyncio.run(worker.run_async()))
    thread.start()
    try:
        assert began.wait(WAIT_S)
        yield may_end.set
    finally:
        worker.stop()
        thread.join(WAIT_S)


def check_stream_worker(outage):
    key = partition_keys("events", 2)[1 - outage.shard]
    with outage.client() as client:
        id_ = client.xadd(key, {"n": 2})
        until(lambda: client.xinfo_groups(key)[0]["last-delivered-id"] == id_)


@patch("felixresp.celery.transport._PUBLISH_WAIT_S", 0)
def check_celery(outage, workers):
    for prefix, worker in workers.items():
        healthy, lost = outage.queues(prefix)
        until(lambda worker=worker: outage.named in worker.log)
        outage.shop.send("note", "during", queue=healthy)
        with pytest.raises(OperationalError, match=outage.named):
            outage.shop.send("note", "refused", queue=lost, retry=False)
    until(lambda: outage.shop.starts("during") == 2)


@patch("felixresp.celery.transport._PUBLISH_WAIT_S", WAIT_S)
def check_celery_afterwards(outage, workers):
    shop = outage.shop
    for prefix in workers:
        shop.send("note", "after", queue=outage.queues(prefix)[1])
    until(lambda: shop.starts("after") == 2)
    for queue in outage.queues("early"):
        shop.release(queue)
        shop.until_idle(queue)
        assert shop.starts(queue) == 1

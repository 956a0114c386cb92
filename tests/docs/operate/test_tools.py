"""The commands in the operator's guides print and do what the pages say."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from contextlib import closing
from datetime import UTC, datetime

import pytest
import yaml
from redis import Redis

from felixresp.cli.web import requires_sign_in
from felixresp.tools.web.access.public_url import PublicURL
from tests.docs.operate.shop import HOUR_MS, Shop
from tests.docs.support.commands import lines, parse
from tests.docs.support.pages import Page
from tests.docs.support.program import Program
from tests.docs.support.shell import Shell
from tests.storage.repair.samples import Layout, repair
from tests.support.needs import needs
from tests.support.repository import ROOT
from tests.support.server_process import HOST, ServerProcess
from tests.support.waiting import WAIT_S, until
from tests.tools.web.reader import Reader

pytestmark = pytest.mark.slow(everywhere=True)

COMMANDS = Page("operate/command-line.md")
DASHBOARD = Page("operate/dashboard.md")
MONITORING = Page("operate/monitoring.md")
OPERATIONS = Page("operate/operations.md")
REPAIR = Page("operate/repair.md")
EXPORTS = """
import asyncio
from felixresp.tasks import App

app = App({url!r})

@app.task(queue="exports")
async def export(year: int) -> None:
    print("started")
    try:
        await asyncio.Event().wait()
    finally:
        print("ended")
"""
EXPORT = "XADD exports * task shop.export args [2030] id export-2030"


@pytest.fixture
def shop(server):
    with Redis(HOST, server.port, decode_responses=True, protocol=2) as client:
        client.flushall()
        client.config_set("maxmemory", 0, "maxmemory-expire-results", "no")
        yield Shop(client, server.url)


def test_succeeded_jobs(shop, shell):
    shop.queue("mail")
    finish = "XJOB FINISH mail workers {mail}:felixresp-history 10"
    shop.ask(finish, shop.start("ida"), "null", "")

    shell.check(COMMANDS, "List succeeded jobs")


def test_looking_at_a_queue(shop, shell):
    shop.every_state()
    shop.redis.set("{mail}:result:order-16", '{"status":"SUCCESSFUL","return_value":7}')

    shell.check(COMMANDS, "See which queues need attention")
    assert shell.status == 3
    shell.check(COMMANDS, "Find out what holds a queue up")
    shell.check(COMMANDS, "Find failed jobs")
    shell.check(COMMANDS, "List a queue's jobs")
    shell.check(COMMANDS, "Search for a job")
    shell.check(COMMANDS, "Find a job by its ID")
    shell.check(COMMANDS, "See what each worker is running")
    for printed in shell.look_at_each(COMMANDS, "See what each worker is running"):
        assert "eve@example.com" in printed


def test_changing_single_jobs(shop, shell):
    shop.every_state()

    shell.check(COMMANDS, "Redrive or discard dead letters")
    assert (shop.count("dead"), shop.count("waiting")) == (0, 3)
    shell.check(COMMANDS, "Run or cancel a job")
    assert (shop.count("scheduled"), shop.count("waiting")) == (0, 4)
    assert "CANCELLED" in shop.redis.get("{mail}:result:mail-gus")
    shell.check(COMMANDS, "Enqueue a job by hand")
    shell.check(COMMANDS, "Pause a queue")
    assert len(shop.ask("XPOLL mail workers web-1 COUNT 10")) == 5


@pytest.mark.parametrize(
    ("heading", "effects"),
    [
        ("Redrive only the children that are still wanted", ["charged 18"]),
        ("Run a workflow again from the start", ["reserved 18", "charged 18"]),
    ],
)
def test_redriving_workflows(shop, shell, heading, effects):
    worker, done = shop.failed_orders()

    shell.check(COMMANDS, heading)
    worker.run_until_empty()

    assert done == effects
    assert "SUCCESSFUL" in shop.redis.get("{orders}:result:order-18")
    assert shop.count("dead", "payments") == 1


def test_operating_one_key(shop, shell):
    shop.queue("hooks")
    shop.ask("XGROUP CONFIG SET hooks workers key-field key")
    ids = [shop.redis.xadd("hooks", {"key": key}) for key in ["c7"] * 300 + ["c70"] * 2]
    shop.ask("XPOLL hooks workers web-1 COUNT 1")
    failure = "DELAY", 3_600_000, "REASON", "ConnectionError: refused"
    shop.ask("XNACK hooks workers FAIL IDS 1", ids[0], *failure)

    shell.check(COMMANDS, "Inspect or pause one ordering key")

    assert shop.count("waiting", "hooks") == 2


def test_a_list_is_shown(shop, shell):
    shop.redis.lpush("celery", *range(350))

    shell.check(COMMANDS, "Check queues that are lists")


@needs("jq")
def test_the_script_counts_dead_letters(shop, shell):
    shop.every_state()
    line = COMMANDS.blocks("sh", "Use the commands in scripts")[0]
    command, _, rest = line.partition(" | ")

    counts = subprocess.check_output(
        rest, shell=True, input=shell.look(command), text=True, timeout=WAIT_S
    )

    assert counts.split() == ["3", "web-1"]


def test_the_statistics_name_the_failing_tasks(shop, shell):
    shop.outage()

    shell.check(COMMANDS, "Find out which task is failing")
    shell.check(COMMANDS, "Check a task after a deploy")
    for printed in shell.look_at_each(COMMANDS, "Find out why jobs are late"):
        assert "shop.send" in printed
    assert "shop.send" in shell.look("felixresp queues --sort retrying")


def test_changing_many_jobs(shop, shell):
    shop.outage()

    shell.check(COMMANDS, "Find retrying jobs")
    shell.check(COMMANDS, "Retry jobs after an outage")
    assert (shop.count("retrying"), shop.count("waiting")) == (5, 40)
    shell.check(COMMANDS, "Set failing jobs aside")
    assert (shop.count("dead"), shop.count("waiting")) == (4, 41)
    assert "FAILED" in shop.redis.get("{mail}:result:mail-buyer2")


def test_cancelling_a_flood_spares_other_jobs(shop, shell):
    shop.queue("mail")
    flood = shop.redis.pipeline()
    for _ in range(500):
        flood.xadd("mail", {"task": "shop.newsletter"})
    flood.execute()
    other = shop.mail("ann")

    shell.check(COMMANDS, "Cancel a flood")

    assert [entry for entry, _ in shop.redis.xrange("mail")] == [other]


def test_cancelling_in_every_state(shop, shell):
    shop.every_state()
    shop.mail("hal", run_after="+3600000")

    shell.look_at_each(COMMANDS, "Cancel a task's jobs in every state")

    left = shell.run("felixresp jobs list mail --task shop.send --json").splitlines()
    assert {json.loads(job)["state"] for job in left} == {"running", "dead"}


def test_a_purge_leaves_only_the_running_job(shop, shell):
    shop.every_state()
    shop.queue("mail:{0}")
    retrying, suspended, _ = (shop.redis.xadd("mail:{0}", {"n": n}) for n in range(3))
    shop.ask("XPOLL mail:{0} workers web-2 COUNT 2")
    shop.ask(f"XNACK mail:{{0}} workers FAIL IDS 1 {retrying} DELAY {HOUR_MS}")
    suspend = f"SILENT IDS 1 {suspended} DELAY {HOUR_MS} SUSPEND"
    shop.ask(f"XNACK mail:{{0}} workers {suspend}")
    assert shop.count("suspended", "mail:{0}") == 1

    for command in lines(*COMMANDS.blocks("sh", "Purge a queue")):
        if "retrying" in command:  # A job comes due in the middle of the purge.
            shell.run("felixresp jobs run mail mail-dan")
            assert not shop.ask("XPOLL mail workers web-2")
        shell.run(command)

    left = shell.run("felixresp jobs list mail --json").splitlines()
    assert [json.loads(job)["state"] for job in left] == ["running"]
    assert shop.count("dead") == 0
    assert shop.redis.xlen("mail:{0}") == 0
    shop.mail("hal")
    assert len(shop.ask("XPOLL mail workers web-2 COUNT 10")) == 1


def test_the_trim_leaves_only_scheduled_jobs(shop, shell):
    shop.every_state()
    (trim,) = re.findall(r"`(XTRIM [^`]+)`", COMMANDS.text)

    shell.run(trim)

    left = shell.run("felixresp jobs list mail --json").splitlines()
    assert [json.loads(job)["state"] for job in left] == ["scheduled"]
    assert (shop.redis.xlen("mail"), shop.count("dead")) == (0, 0)


def test_a_cancelled_job_is_listed_while_it_runs(shop, shell):
    shop.queue("exports")
    shop.ask(EXPORT)
    shop.ask("XPOLL exports workers web-1 CANCELLABLE")

    shell.check(COMMANDS, "Cancel a running job")

    assert shop.redis.xlen("exports") == 0
    assert "CANCELLED" in shop.redis.get("{exports}:result:export-2030")


@pytest.mark.slow
def test_a_kill_ends_the_code(shop, shell, tmp_path):
    (tmp_path / "shop.py").write_text(EXPORTS.format(url=shop.url))
    shop.ask(EXPORT)
    command = ["-m", "felixresp", "worker", "shop:app"]

    with closing(Program(command, "log", tmp_path)) as worker:
        assert worker.said(1) == ["started"]
        shell.check(COMMANDS, "Kill a job that does not stop")
        assert worker.said(1) == ["ended"]


def test_a_cron_run_that_died_is_shown_and_repeated(shop, shell):
    shop.queue("reports")
    name = "shop.daily_report"
    far_hour = (datetime.now(UTC).hour + 12) % 24  # It must not fire during the test.
    line = shell.stand_ins["0 3 * * *"] = f"0 {far_hour} * * *"
    shop.ask("XCRON SET reports", name, line, "FIELDS", "task", name)
    entry = shop.ask("XCRON RUN reports", name)
    shop.ask("XPOLL reports workers web-1")
    reason = "OperationalError: connection refused"
    shop.ask(f"XNACK reports workers FATAL IDS 1 {entry} REASON", reason)

    shell.check(COMMANDS, "Check your cron schedules")
    shell.check(COMMANDS, "Run a schedule now")

    assert shop.count("waiting", "reports") == 1


def test_monitoring(shop, shell):
    before = shop.redis.info("groups")["entries_dead"]  # Of the other tests.
    shop.every_state()

    shell.check(MONITORING, "Check that the server is up")
    shell.check(MONITORING, "Prometheus and Grafana")
    dead = shop.redis.info("groups")["entries_dead"]
    shell.stand_ins[f"entries_dead:{dead - before}"] = f"entries_dead:{dead}"
    shell.check(MONITORING, "Monitor without Prometheus")
    _, commands, commits = shell.look_at_each(MONITORING, "Find slow commands")
    assert "cmdstat_xadd:" in commands
    assert "commits_usec:" in commits
    for printed in shell.look_at_each(OPERATIONS, "Size a server"):
        assert re.match(r"used_\w+:[1-9]", printed)


@pytest.mark.skipif(sys.platform != "linux", reason="the probes need Linux")
def test_the_probes_pass(shell):
    shell.check(MONITORING, "Liveness and readiness")


def check_query(folder, query, scrape, *values):
    """Let Prometheus answer the query from one scrape, of each of two dashboards."""
    lines = [line for line in scrape.splitlines() if line.startswith("felixresp")]
    series = []
    for name, text in (line.rsplit(" ", 1) for line in lines):
        metric, _, labels = name.partition("{")
        for instance in "ab":
            labelled = f'{metric}{{instance="{instance}",{labels or "}"}'
            series.append({"series": labelled, "values": text})

    expected = {"expr": query, "exp_samples": [{"value": one} for one in values]}
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [expected]}
    file = folder / "test.json"
    file.write_text(json.dumps({"tests": [test]}))
    subprocess.run(["promtool", "test", "rules", file], check=True, timeout=WAIT_S)


@needs("promtool")
@pytest.mark.slow
def test_an_autoscaler_gets_one_result_and_none_in_an_outage(shop, shell, tmp_path):
    of_stream, of_list = MONITORING.blocks("promql")
    _, of_celery = Page("reference/jobs/celery.md").blocks("promql")
    (trigger,) = yaml.safe_load(*MONITORING.blocks("yaml", "Autoscaling"))
    assert trigger["metadata"]["query"].split() == of_list.split()
    assert trigger["metadata"]["ignoreNullValues"] == "false"

    empty = shell.run("curl -s http://127.0.0.1:8379/metrics")
    for group in ("workers", "archive"):
        shop.ask(f"XGROUP CREATE celery {group} 0 MKSTREAM")
    shop.ask("XADD celery * task send")
    scrape = shell.run("curl -s http://127.0.0.1:8379/metrics")
    check_query(tmp_path, of_celery, scrape, 1)

    without_a_shard = re.sub(r"(?m)^felixresp_waiting_entries .*", "", scrape)
    for query in (of_stream, of_list, of_celery):
        check_query(tmp_path, query, empty, 0)
        for outage in ("", "felixresp_up 0", without_a_shard):
            check_query(tmp_path, query, outage)


@needs("promtool")
def test_autoscaling_counts_only_what_workers_can_run(shop, shell, tmp_path):
    shop.every_state()
    shop.redis.lpush("celery", *range(350))

    def check(query, value):
        scrape = shell.run("curl -s http://127.0.0.1:8379/metrics")
        check_query(tmp_path, query, scrape, value)

    of_stream, of_list = MONITORING.blocks("promql")
    check(of_stream, 2)
    check(of_list, 350)
    shop.ask("XGROUP PAUSE mail workers")
    check(of_stream, 1)

    for key in ("mail:{0}", "mail:{1}", "mailing"):
        shop.ask(f"XGROUP CREATE {key} workers 0 MKSTREAM")
        shop.ask(f"XADD {key} * task send")
    check(of_stream, 3)


@needs("promtool")
@pytest.mark.slow
def test_prometheus_takes_the_configuration(tmp_path):
    shutil.copy(ROOT / "examples/alerts.yml", tmp_path)
    file = tmp_path / "prometheus.yml"
    file.write_text(*MONITORING.blocks("yaml", "Prometheus and Grafana"))

    subprocess.run(["promtool", "check", "config", file], check=True, timeout=WAIT_S)


@pytest.mark.parametrize("remedy", ["When memory is full", "Let results expire early"])
def test_each_remedy_for_full_memory_helps(shop, shell, remedy):
    shop.full_memory()

    shell.check(OPERATIONS, "Jobs above the limit")
    shell.check(OPERATIONS, remedy)

    assert shop.mail("cid")


def test_freeing_disk_space_spares_unfinished_jobs(shop, shell):
    shop.every_state()
    shop.ask("XPOLL mail workers web-1")
    before = shop.redis.xrange("mail")
    for number in range(30):
        shop.redis.xack("mail", "workers", shop.start(f"reader{number}"))
    waiting = shop.mail("hal")

    shell.check(OPERATIONS, "Recover from a full disk")
    shell.check(OPERATIONS, "Reclaim disk space")

    until(lambda: not shop.redis.info("persistence")["aof_rewrite_in_progress"])
    assert dict(shop.redis.xrange("mail")).keys() == {*dict(before), waiting}


@pytest.fixture
def stopped(tmp_path):
    """A directory with 1,000 jobs."""
    with ServerProcess.start(tmp_path / "data") as own, Redis(HOST, own.port) as client:
        jobs = client.pipeline().xgroup_create("mail", "workers", 0, mkstream=True)
        for n in range(1000):
            jobs.xadd("mail", {"to": f"user{n}"}, f"{1797906490000 + 40 * n}-0")
        jobs.xreadgroup("workers", "web-1", {"mail": ">"}, count=1).execute()
        assert own.terminate() == 0
    for journal in tmp_path.glob("data/journal-*"):  # It would replace what is damaged.
        journal.unlink()
    return tmp_path / "data"


@pytest.mark.slow
def test_a_repair_keeps_the_other_jobs(stopped, shell):
    Layout(stopped).ruin("payloads", index=4)
    shell.stand_ins["/var/lib/felixresp"] = str(stopped)

    shell.check(REPAIR, "Read the report")
    shell.check(REPAIR, "Run the repair")

    with ServerProcess.start(stopped) as own, Redis(HOST, own.port) as client:
        assert len(client.xrange("mail")) == 900


@pytest.mark.slow
def test_lost_names_are_restored(stopped):
    layout = Layout(stopped)
    layout.ruin("values", b"mail")
    layout.ruin("groups")
    repair(stopped)

    with ServerProcess.start(stopped) as own, Redis(HOST, own.port) as client:
        Shell(own.port).check(REPAIR, "Restore a lost name")
        assert [group["lag"] for group in client.xinfo_groups("mail")] == [1000]


def dashboard(server, heading):
    """The pages for our server, with the flags of the command under the heading."""
    args = parse(*DASHBOARD.blocks("sh", heading))
    address = PublicURL.read(args.public_url) if args.public_url else None
    return Reader(
        server.url,
        address,
        requires_sign_in=requires_sign_in(args),
        hides_arguments=args.hide_arguments,
    )


def test_the_flag_hides_arguments(server):
    with dashboard(server, "Hide arguments") as reader:
        assert "Arguments hidden" in reader.get("/").text


def test_the_flag_closes_a_dashboard_without_a_password(server):
    with dashboard(server, "Require a sign-in") as reader:
        assert "sign-in" in reader.get("/").forms
        assert (reader.get("/metrics").status, reader.get("/live").status) == (401, 200)


def test_the_dashboard_answers_at_its_public_url(server):
    with dashboard(server, "Open the dashboard to your team") as reader:
        assert reader.get("/queues/", Host="ops.example").status == 200
        assert reader.get("/queues/", Host="other.example").status >= 400
        assert "sign-in" in reader.get("/queues/").forms
        assert reader.get("/queues/metrics").status == 401


def test_the_flag_lets_anonymous_visitors_in(server):
    with dashboard(server, "Allow anonymous visitors") as reader:
        assert reader.get("/queues/", Host="ops.example").path == "/queues/"
        assert reader.get("/queues/metrics").status == 200

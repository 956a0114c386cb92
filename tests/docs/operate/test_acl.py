"""Each ACL rule in the manual lets its user do the job, and nothing else.

The jobs of the task API's users are in tests/tasks/worker/test_permissions.py and
test_acl_prefix.py. Those of the frameworks are in framework_users.py and
tests/celery/test_permissions.py.
"""

from __future__ import annotations

import re
import shlex
from base64 import b64encode
from contextlib import closing
from itertools import chain

import pytest
import redis
from redis import Redis, RedisCluster
from redis.sentinel import Sentinel

from felixresp.tasks import current_job
from felixresp.tasks.testing import InlineWorker
from tests.docs.support.commands import paste, split
from tests.docs.support.rules import (
    GUIDE,
    PASSWORD,
    RULES,
    Rule,
    allowed,
    celery_user,
    denied,
    extended,
    printed,
    signed_in,
    used,
)
from tests.support.needs import needs
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import WAIT_S
from tests.tools.jobs.joins import suspended_parent
from tests.tools.web.jobs import bury
from tests.tools.web.reader import Reader

pytestmark = pytest.mark.slow(everywhere=True)

KEY, GROUP = "orders:eu", "billing"
LOGIN = {"username": "printed", "password": PASSWORD}
# They name no key, change nothing, and show no key that the user may not read.
HARMLESS = {
    "multi",
    "exec",
    "info",
    "xoverview",
    "xdoctor",
    "xtasks",
    "xfind",
    "xworkers|list",
    "xworkers|get",
}
SCRIPTS = "eval", "fcall", "script|load", "script|exists"
# By heading: the commands that are added to a user, on any key or none.
ADDED = {
    "Scripts and functions": SCRIPTS,
    "Cluster clients": (
        "command|",
        *(f"cluster|{n}" for n in ("slots", "shards", "nodes", "info")),
    ),
    "Sentinel clients": (),
    "Let a worker create its group": (),
}
# The same by user, and by page for rules in running text.
BESIDES = ADDED | {
    "scripts": SCRIPTS,
    "keeper": ("backup",),
    "administration": ("backup",),  # The page of BACKUP names its permission.
    "viewer": ("lindex",),  # Any list may be a framework's queue.
    "ops": ("lindex",),
}
# By user: a key of its framework.
FRAMEWORKS = {
    "celery": "celery",
    "bullmq": "bull:mail:wait",
    "rq": "rq:queue:mail",
    "sidekiq": "queue:mail",
}
# What their users may run besides HARMLESS, without the permission for any key.
FOR_FRAMEWORKS = {
    *("discard", "unwatch", "eval", "evalsha", "script|load", "script|exists"),
    *("unsubscribe", "punsubscribe", "time", "client|info", "xcron|overview"),
}
USERS = [
    *("task-worker", "task-producer", "task-sender", "shop-worker"),
    *("producer", "worker", "operator"),
    *FRAMEWORKS,
    *("viewer", "ops", "prometheus", "keeper"),
]
# The dashboard's users in the manual of 0.3.0.
RELEASED = {
    "viewer": "~* +xoverview +xexplain +xrange +xgroup|describe +xgroup|workers"
    " +xgroup|claims +xgroup|hour +xgroup|retries +xinfo|groups +xdlq|len +xdlq|list"
    " +xdlq|scan +xdlq|reasons +xschedule|list +xcron|list +xjob|scan +xjob|get",
    "ops": "~* +@consume +@manage +@read +xjob|add +xadd (~*:result:* +set)",
}
# Whoever may run one of these on a queue can lose all its jobs.
RUINOUS = {"del", "unlink", "set", "rename", "move", "restore", "expire", "xsetid"}


@pytest.fixture(scope="module")
def cluster_port():
    return free_port()


@pytest.fixture(scope="module")
def sentinel_port():
    return free_port()


@pytest.fixture(scope="module")
def server(tmp_path_factory, cluster_port, sentinel_port):
    flags = "--durability", "none", f"--redirect-port={cluster_port}"
    flags += (f"--sentinel-port={sentinel_port}",)
    with ServerProcess.start(tmp_path_factory.mktemp("data"), *flags) as running:
        yield running


@pytest.fixture
def admin(server):
    with Redis(HOST, server.port, decode_responses=True, protocol=2) as client:
        client.flushall()
        yield client


@pytest.fixture
def tools(server, shell):
    """A shell whose felixresp signs in as the user under test."""
    shell.exported["FELIXRESP_URL"] = signed_in(server.url)
    return shell


@pytest.fixture
def mail(admin):
    """A queue with a dead letter (returned), and the running, retrying and waiting jobs
    2-0 to 4-0 of another."""
    (letter,) = bury(admin, "mail", "senders", ["no such address"])
    ask = admin.execute_command
    ask("XGROUP CREATE busy workers 0 MKSTREAM")
    for number in 2, 3, 4:
        ask(f"XADD busy {number}-0 task shop.send")
    ask("XPOLL busy workers w1 COUNT 2")
    ask("XNACK busy workers FAIL IDS 1 3-0 DELAY 60000 REASON later")
    ask("XGROUP CREATE hooks workers 0 MKSTREAM")
    ask("XGROUP CONFIG SET hooks workers key-field key")
    ask("XADD hooks * task deliver key c7")
    ask("XCFGSET busy DUE-FIELD due")
    ask("XADD busy * task shop.send due +3600000")
    ask("XCRON", "SET", "busy", "nightly", "0 3 1 1 *", "FIELDS", "task", "shop.send")
    return letter


def test_each_user_of_the_manual_has_a_test():
    assert [rule[:2] for rule in RULES if rule.user] == [
        *(("acl", user) for user in USERS),
        ("acl", "ann"),
        ("settings", "alice"),
    ]


@needs("redis-cli", "bash")
@pytest.mark.parametrize("shell", ["bash", "sh"])
def test_pasting_the_page_gives_the_users_that_are_tested(
    server, admin, tmp_path, shell
):
    blocks = [code for code in GUIDE.blocks("sh") if "SETUSER" in code]
    added = [*map(extended, ADDED), celery_user("mail")]
    admin.acl_deluser(*USERS)

    assert paste("".join(blocks), tmp_path, server.port, shell) == "OK\n" * len(blocks)

    assert list(tmp_path.iterdir()) == []  # No password became a redirection.
    for user in USERS:
        more = [word for rule in added if rule.user == user for word in rule.words]
        printed(user).create(admin, *more, password=f"{user}-secret")
        users = {line.split()[1]: line.split()[2:] for line in admin.acl_list()}
        assert sorted(users[user]) == sorted(users["printed"])
        for harm in (
            "FLUSHALL",
            "FLUSHDB",
            "SWAPDB 0 1",
            "FUNCTION FLUSH",
            "SCRIPT FLUSH",
        ):
            assert "no permissions" in admin.acl_dryrun(user, *harm.split())


@needs("redis-cli", "bash")
@pytest.mark.slow
def test_saved_users_reach_another_server(tmp_path):
    prepare, save = GUIDE.blocks("sh", "The ACL file")
    make_file, start = prepare.splitlines()
    arguments = (
        tmp_path / "felixresp-data",
        *split(start)[0][1:],
        "--requirepass=SECRET",
    )
    blocks = (
        *GUIDE.blocks("sh", "Before you begin"),
        *GUIDE.blocks("sh", "Backups"),
        save,
    )
    paste(make_file, tmp_path)

    with ServerProcess.start(*arguments) as server:
        paste("".join(blocks), tmp_path, server.port)

    with (
        ServerProcess.start(
            tmp_path / "new", f"--aclfile={arguments[0]}/users.acl"
        ) as server,
        Redis(HOST, server.port, username="keeper", password="keeper-secret") as client,
    ):
        assert client.ping()


def test_a_worker_with_the_rule_twice_runs_a_workflow_in_two_queues(server, admin):
    rule = printed("task-worker").for_queues("mail", "orders")
    rule.create(admin, name=rule.user, password="task-worker-secret")
    names = {}
    GUIDE.run("A task worker", names, server.url)

    with closing(names["app"]) as app:

        @app.task(queue="mail", name="send")
        def send():
            return 7

        @app.task(queue="orders", name="order")
        def order():
            return current_job().gather("send", [send.prepare()])

        job = order.enqueue()
        InlineWorker(app).run_until_empty()
        assert job.result(timeout=0) == [7]
    assert denied(admin) == {"scan"}


@pytest.mark.slow
@pytest.mark.parametrize(
    "rule",
    [*(rule for rule in RULES if rule.user not in FRAMEWORKS), *map(extended, ADDED)],
    ids=lambda rule: f"{rule.page}-{rule.user}",
)
def test_no_rule_reaches_beyond_its_queues(admin, rule):
    rule.create(admin)
    on_any = allowed(admin, "session")
    queues = "mail", "jobs", KEY, "shop-mail", "shop-mail:{0}"
    on_queues = set().union(*(allowed(admin, key) for key in queues))

    assert not on_queues & RUINOUS
    if "~*" in rule.words:  # A key that is no stream is safe from these.
        on_any = {name for name in on_any if not name.startswith("x")}
    besides = BESIDES.get(rule.page) or BESIDES.get(rule.user, ())
    assert {name for name in on_any if not name.startswith(besides)} <= HARMLESS


@pytest.mark.parametrize("user", FRAMEWORKS)
def test_a_framework_reaches_only_its_own_keys(admin, user):
    printed(user).create(admin)
    on_any = {name for name in allowed(admin, "session") if "|help" not in name}
    reached = {name for name, key in FRAMEWORKS.items() if may_delete(admin, key)}

    assert not on_any & {"keys", "scan", "randomkey"}
    if user == "sidekiq":  # The page warns of it.
        assert reached == set(FRAMEWORKS)
    else:
        assert reached == {user}
        besides = {"client|list"} if user == "bullmq" else set()
        assert on_any - HARMLESS - FOR_FRAMEWORKS - counts_its_keys(admin) == besides
        key = FRAMEWORKS[user]
        assert "no permissions" in admin.acl_dryrun("printed", "ZDIFF", 2, key, "other")


def counts_its_keys(admin):
    """The commands like ZDIFF, in which ``allowed`` puts no number and so no key."""
    commands = admin.command().items()
    return {name for name, row in commands if "movablekeys" in row["flags"]}


def may_delete(admin, key):
    return admin.acl_dryrun("printed", "DEL", key) == "OK"


def test_celerys_channels_cannot_be_shortened(admin):
    rule = printed("celery")
    subscribe = "printed", "PSUBSCRIBE", "/0.celery.pidbox"

    rule.create(admin)
    assert admin.acl_dryrun(*subscribe) == "OK"
    rule.create(admin, "resetchannels", "&/0.*")
    assert "no permissions" in admin.acl_dryrun(*subscribe)


def work(client, key, group):
    assert client.xreadgroup(group, "w1", {key: ">"}, count=1)
    assert client.xack(key, group, "1-0") == 1


def produce(client, key, _):
    assert client.xadd(key, {"job": "resize"})


def operate(client, key, group):
    assert client.xgroup_create(key, "shipping")
    assert client.xgroup_setid(key, group, "$")
    assert client.xinfo_stream(key)["length"] == client.xlen(key) == 1
    assert len(client.xinfo_groups(key)) == 2
    assert client.xrange(key)
    assert client.info("groups")


@pytest.mark.parametrize(
    ("user", "job", "refused"),
    [
        ("worker", work, {"xadd", "xrange", "xgroup|create", "xdlq|discard"}),
        ("producer", produce, {"xrange", "xpoll", "xdel", "xtrim"}),
        ("operator", operate, {"xadd", "xdel", "xtrim"}),
    ],
)
def test_a_client_with_health_checks_does_its_job(server, admin, user, job, refused):
    admin.xadd(KEY, {"job": "resize"}, id="1-0")
    admin.xgroup_create(KEY, GROUP, id="0")
    rule = printed(user)
    rule.create(admin)
    options = {"client_name": "me", "health_check_interval": 60, **LOGIN}

    with Redis(HOST, server.port, single_connection_client=True, **options) as client:
        client.connection.next_health_check = 0  # The minute is over.
        job(client, KEY, GROUP)
    with Redis(HOST, server.port, db=1, **options) as client:
        assert client.ping()

    assert denied(admin) == set()
    assert rule.commands <= used(admin)
    assert not allowed(admin, KEY, GROUP) & refused


@pytest.mark.parametrize("rule", [r for r in RULES if r.user and "~jobs" in r.words])
def test_the_short_examples_can_work(server, admin, rule):
    admin.xadd("jobs", {"job": "resize"}, id="1-0")
    admin.xgroup_create("jobs", "workers", id="0")
    rule.create(admin)

    with Redis(HOST, server.port, **LOGIN) as client:
        work(client, "jobs", "workers")


def test_a_cluster_client_finds_the_server(admin, cluster_port):
    extended("Cluster clients").create(admin)

    with RedisCluster(HOST, cluster_port, **LOGIN) as client:
        produce(client, KEY, GROUP)

    assert denied(admin) == set()


def test_a_sentinel_client_finds_the_server(admin, sentinel_port):
    rule = extended("Sentinel clients")
    rule.create(admin)
    sentinel_client = Sentinel([(HOST, sentinel_port)], sentinel_kwargs=LOGIN)

    with sentinel_client.master_for("mymaster", **LOGIN) as client:
        produce(client, KEY, GROUP)
    with sentinel_client.sentinels[0] as client, client.pubsub() as news:
        for question in "GET-MASTER-ADDR-BY-NAME", "SENTINELS":  # As ioredis asks.
            client.execute_command("SENTINEL", question, "mymaster")
        news.subscribe("+switch-master")
        assert news.get_message(timeout=WAIT_S)["type"] == "subscribe"

    assert denied(admin) == set()
    assert rule.commands <= used(admin)


def test_a_worker_creates_only_its_own_group(admin):
    extended("Let a worker create its group").create(admin)
    create = "printed", "XGROUP", "CREATE", KEY

    assert admin.acl_dryrun(*create, GROUP, "0", "MKSTREAM") == "OK"
    assert "no permissions" in admin.acl_dryrun(*create, "other", "0")


def test_a_script_runs(server, admin):
    extended("Scripts and functions").create(admin)

    with Redis(HOST, server.port, **LOGIN) as client:
        assert client.register_script("return 1")() == client.eval("return 1", 0) == 1

    assert denied(admin) == set()


def test_the_keeper_makes_a_backup(tools, admin, tmp_path):
    rule = printed("keeper")
    rule.create(admin)

    tools.run(f"felixresp backup {tmp_path}/file")

    assert denied(admin) == set()
    assert rule.commands <= used(admin)


@pytest.mark.usefixtures("mail")
def test_prometheus_reads_the_metrics(server, admin):
    printed("prometheus").create(admin)
    login = b64encode(f"printed:{PASSWORD}".encode()).decode()

    with Reader(server.url) as reader:
        found = reader.get("/metrics", Authorization=f"Basic {login}")

    assert 'group="senders"' in found.html
    assert denied(admin) == set()


@pytest.mark.parametrize("user", ["viewer", "ops"])
@pytest.mark.slow
def test_the_tools_show_everything(server, admin, tools, mail, user):
    parent = suspended_parent(admin, 3)[0]
    admin.set("{busy}:result:2-0", '{"status":"SUCCESSFUL","return_value":7}')
    admin.rpush("celery", "job")
    rule = printed(user)
    rule.create(admin)
    dead, busy = "key=mail&group=senders", "key=busy&group=workers"
    pages = [
        *(
            "",
            f"queue?{dead}",
            f"queue?{busy}&worker=w1",
            f"dead?{dead}",
            f"dead?{dead}&text=r",
        ),
        *(f"entry?{dead}&id={mail}", f"entry?{busy}&id=2-0", f"jobs?{busy}"),
        *("search?q=2-0", "workers", "cron", "tasks"),
        *("list?key=celery", "keys?key=hooks&group=workers"),
    ]
    commands = [
        *("queues", "explain busy", "explain busy workers", "explain busy workers 3-0"),
        *("jobs list busy", "jobs show busy 4-0", "dead list mail"),
        f"jobs show albums {parent}",
        *("keys hooks", "jobs list hooks --key c7"),
    ]

    with Reader(server.url) as reader:
        reader.sign_in("printed", PASSWORD)
        assert {reader.get(f"/{page}").status for page in pages} == {200}
        assert "Succeeded in busy" in reader.get("/search?q=2-0").text
    for command in commands:
        tools.look(f"felixresp {command}")
    with redis.Redis.from_url(signed_in(server.url)) as person:
        said = [
            person.execute_command("XDOCTOR", key) for key in ("busy", "mail", "celery")
        ]
    looks = re.findall(r"See [^:]+: (.+)", b"\n".join(chain(*said)).decode())
    assert {look.split()[0] for look in looks} >= {"XEXPLAIN", "XDLQ", "LINDEX"}
    for look in looks:
        assert admin.acl_dryrun("printed", *shlex.split(look)) == "OK", look

    assert denied(admin) == set()
    if user == "viewer":
        # For very many reasons, and very many groups. XFIND only checks GET.
        assert rule.commands - used(admin) == {"xdlq|len", "xinfo|groups", "get"}
        assert allowed(admin, "mail") <= set(admin.acl_cat("read"))


@pytest.mark.parametrize("user", RELEASED)
@pytest.mark.slow
def test_the_users_of_the_last_release_keep_their_pages(
    server, admin, tools, mail, user
):
    parent = suspended_parent(admin, 3)[0]
    admin.rpush("celery", "job")
    Rule("web", user, RELEASED[user].split()).create(admin)
    dead, busy = "key=mail&group=senders", "key=busy&group=workers"
    states = "waiting", "scheduled", "running", "retrying", "suspended"
    pages = [
        *("", f"queue?{dead}", f"queue?{busy}&worker=w1", f"dead?{dead}"),
        *(f"entry?{dead}&id={mail}", f"entry?{busy}&id=2-0", f"jobs?{busy}"),
        *(f"jobs?{busy}&state={state}" for state in states),
        f"entry?key=albums&group=workers&id={parent}",
    ]
    commands = ["explain busy workers 3-0", "jobs list busy", "dead list mail"]
    if user == "ops":
        changes = "jobs run busy 3-0", "jobs cancel busy 4-0", "jobs enqueue busy t"
        changes += "dead redrive mail senders --all", "pause busy", "resume busy"
        commands += [f"{change} --yes" for change in changes]

    with Reader(server.url) as reader:
        reader.sign_in("printed", PASSWORD)
        assert [page for page in pages if reader.get(f"/{page}").status != 200] == []
    for command in commands:
        tools.look(f"felixresp {command}")


@pytest.mark.slow
@pytest.mark.usefixtures("mail")
def test_ops_changes_jobs(server, admin, tools):
    printed("ops").create(admin)
    admin.execute_command("XCRON SET busy report @yearly FIELDS task report")
    commands = [
        "cron run busy report",
        *("dead redrive mail senders --all", "jobs run busy 3-0"),
        *("jobs cancel busy 4-0", "jobs enqueue busy shop.send"),
        *("pause busy", "resume busy"),
        *("pause hooks --key c7", "resume hooks --key c7"),
    ]

    for command in commands:
        tools.run(f"felixresp {command} --yes")
    with Reader(server.url) as reader:
        reader.sign_in("printed", PASSWORD)
        for do in "give-up&id=2-0", "discard":
            reader.send(reader.get(f"/ask?key=busy&group=workers&do={do}").forms["do"])

    assert denied(admin) == set()
    assert {"xnack", "xdlq|discard", "set"} <= used(admin)

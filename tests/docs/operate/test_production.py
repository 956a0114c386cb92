"""The steps of docs/operate/production.md."""

from __future__ import annotations

import re
from contextlib import closing
from unittest.mock import Mock, patch

import pytest
import redis

from felixresp.tasks import App
from felixresp.tasks.testing import InlineWorker
from tests.docs.support.commands import parse
from tests.docs.support.pages import Page
from tests.docs.support.shell import Shell
from tests.support.certificates import Authority
from tests.support.needs import needs
from tests.support.server_process import HOST, SETTINGS, ServerProcess, free_port
from tests.support.waiting import WAIT_S, until

PAGE = Page("operate/production.md")
STORE, ALLOW, SERVICE, MEMORY, PASSWORD, TLS, COMPLETE = PAGE.blocks("ini")
RETAIN, RETRY, WORKER, TIMEOUT, CONNECT, BACKUP, ALERT, LATE = PAGE.blocks("sh")


@pytest.mark.usefixtures("client")
def test_both_tasks_run_and_only_one_keeps_a_result(server):
    names = {"__name__": "shop", "smtp": Mock(), "reports": Mock()}
    PAGE.run(None, names, server.url)
    sent, exported = names["send"].enqueue("ann"), names["export"].enqueue(7)

    InlineWorker(names["app"]).run_until_empty()

    names["smtp"].send.assert_called_once_with("ann")
    assert exported.result(WAIT_S) is None
    sent.refresh()
    assert sent.status == "UNKNOWN"
    names["app"].close()


@pytest.mark.slow
def test_a_finished_job_goes_and_a_dead_letter_stays_and_alerts(client, shell):
    check = ALERT.partition(">")[0]
    shell.run(RETAIN, RETRY, TIMEOUT, check)
    done, dead, failed = (client.xadd("jobs", {"n": n}) for n in range(3))
    client.xreadgroup("workers", "alice", {"jobs": ">"})

    client.xack("jobs", "workers", done)
    client.execute_command("XNACK jobs workers FATAL IDS 1", dead)
    client.execute_command("XNACK jobs workers FAIL IDS 1", failed)

    until(lambda: [job for job, _ in client.xrange("jobs")] == [dead, failed])
    assert "of 20" in shell.look(f"felixresp explain jobs {failed}")
    shell.run(check, statuses=(3,))


@pytest.mark.slow
def test_the_checklist_says_what_is_late(client, shell):
    shell.run(RETAIN, LATE)

    setting = client.execute_command("XGROUP CONFIG GET jobs workers late-ms")

    assert "600000" in str(setting)


def test_the_command_lines_are_accepted(tmp_path):
    (tmp_path / "felixresp.conf").write_text(STORE)
    command = SERVICE.splitlines()[-1].replace("/etc", str(tmp_path))

    service = parse(command)

    assert str(service.dir) == "/var/lib/felixresp"
    assert service.store
    assert parse(WORKER).drain_timeout == 110


def test_the_complete_file_has_the_settings_of_the_steps():
    lines = [line for line in COMPLETE.splitlines() if line and line[0] != "#"]

    assert lines == (MEMORY + TLS).splitlines()


@needs("openssl")
@pytest.mark.slow
def test_the_complete_file_gives_a_protected_server_to_back_up(tmp_path, monkeypatch):
    port, file, data = free_port(), tmp_path / "felixresp.conf", tmp_path / "data"
    shell = Shell(port)
    shell.stand_ins["/etc/felixresp"] = str(tmp_path)
    Authority(tmp_path, "ca").issue("server")
    settings = COMPLETE.replace("6379", str(port))
    file.write_text(settings.replace("/etc/felixresp", str(tmp_path)))
    export, check = CONNECT.splitlines()
    shell.run(export)
    url = shell.exported["FELIXRESP_URL"]
    monkeypatch.chdir(tmp_path)

    with (
        patch.dict(SETTINGS, [PASSWORD.strip().split("=")]),
        ServerProcess.start(data, "--bind", HOST, file=file),
        redis.Redis.from_url(url) as client,
        redis.Redis.from_url(url.replace(":SECRET@", "")) as stranger,
        closing(App(url)) as app,
    ):
        app.task(name="send", queue="jobs")(lambda: None).enqueue()
        assert client.info("memory")["maxmemory"] == 2**30
        with pytest.raises(redis.AuthenticationError):
            stranger.ping()
        shell.run(check, BACKUP)

    with ServerProcess.start(tmp_path / "restored-data") as restored:
        assert Shell(restored.port).run("XLEN jobs") == "(integer) 1\n"


def test_with_postgresql_jobs_and_users_outlive_the_machine(tmp_path, database):
    file = tmp_path / "felixresp.conf"
    file.write_text(re.sub(r"postgresql:\S+", database, STORE) + ALLOW + MEMORY)

    with (
        ServerProcess.start(tmp_path / "lost", file=file) as server,
        redis.Redis.from_url(server.url) as admin,
    ):
        admin.execute_command("ACL SETUSER shop on >secret ~jobs +@all")
        admin.xadd("jobs", {"n": 1})
        server.kill()

    with (
        ServerProcess.start(tmp_path / "new", file=file) as server,
        redis.Redis.from_url(server.url, username="shop", password="secret") as shop,
    ):
        assert shop.xlen("jobs") == 1

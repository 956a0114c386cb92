"""The steps of docs/operate/production.md."""

from __future__ import annotations

import shlex
from contextlib import closing
from unittest.mock import Mock

import pytest
import redis

from felixresp.cli import flags
from felixresp.cli.subcommands import SUBCOMMANDS
from felixresp.tasks import App
from felixresp.tasks.testing import InlineWorker
from tests.docs.operate.shell import run, tool
from tests.docs.pages import Page
from tests.support.certificates import Authority
from tests.support.needs import needs
from tests.support.server_process import HOST, SETTINGS, ServerProcess, free_port
from tests.support.waiting import WAIT_S, until

PAGE = Page("operate/production.md")
SERVICE, MEMORY, PASSWORD, TLS, FAILOVER, COMPLETE = PAGE.blocks("ini")
RETAIN, RETRY, WORKER, TIMEOUT, CONNECT, BACKUP, ALERT = PAGE.blocks("sh")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with ServerProcess.start(tmp_path_factory.mktemp("data")) as running:
        yield running


def test_both_tasks_run_and_only_one_keeps_a_result(server):
    names = {"__name__": "shop", "smtp": Mock(), "reports": Mock()}
    PAGE.run(None, names, server.url)
    sent, exported = names["send"].enqueue("ann"), names["export"].enqueue(7)

    InlineWorker(names["app"]).run_until_empty()

    names["smtp"].send.assert_called_once_with("ann")
    assert exported.result(WAIT_S) is None
    sent.refresh()
    assert not sent.is_finished
    names["app"].close()


@pytest.mark.slow
def test_a_finished_job_goes_and_a_dead_letter_stays_and_alerts(server):
    check = ALERT.partition(">")[0]
    run(RETAIN + RETRY + TIMEOUT, server)
    assert tool(check, server.url)[0] == 0
    with redis.Redis.from_url(server.url) as client:
        done, dead, failed = (client.xadd("jobs", {"n": n}) for n in range(3))
        client.xreadgroup("workers", "alice", {"jobs": ">"})

        client.xack("jobs", "workers", done)
        client.execute_command("XNACK jobs workers FATAL IDS 1", dead)
        client.execute_command("XNACK jobs workers FAIL IDS 1", failed)

        until(lambda: [job for job, _ in client.xrange("jobs")] == [dead, failed])
    assert "of 20" in run(f"felixresp explain jobs {failed.decode()}", server)
    assert tool(check, server.url)[0] == 3


def test_the_command_lines_are_accepted(tmp_path):
    (tmp_path / "felixresp.conf").write_text(FAILOVER)
    command = SERVICE.splitlines()[-1].replace("/etc", str(tmp_path))

    service = flags.read(command.split()[1:], {})

    assert str(service.dir) == "/var/lib/felixresp"
    assert service.store
    assert SUBCOMMANDS["worker"].load().parser().parse_args(WORKER.split()[2:])


def test_the_complete_file_has_the_settings_of_the_steps():
    lines = [line for line in COMPLETE.splitlines() if line and line[0] != "#"]

    assert lines == (MEMORY + TLS).splitlines()


@needs("openssl")
@pytest.mark.slow
def test_the_complete_file_gives_a_protected_server_to_back_up(tmp_path, monkeypatch):
    port, file, data = str(free_port()), tmp_path / "felixresp.conf", tmp_path / "data"

    def local(text):
        text = text.replace("6379", port).replace("/etc/felixresp", str(tmp_path))
        return text.replace("queue.example", HOST)

    Authority(tmp_path, "ca").issue("server")
    file.write_text(local(COMPLETE))
    data.mkdir()
    (data / "users.acl").touch()
    export, check = local(CONNECT).splitlines()
    variable, url = shlex.split(export)[1].split("=", 1)
    monkeypatch.setenv(variable, url)
    monkeypatch.setitem(SETTINGS, *PASSWORD.strip().split("="))

    with (
        ServerProcess.start(data, "--bind", HOST, file=file),
        redis.Redis.from_url(url) as client,
        redis.Redis.from_url(url.replace(":SECRET@", "")) as stranger,
        closing(App(url)) as app,
        monkeypatch.context() as patch,
    ):
        patch.chdir(tmp_path)
        app.task(name="send", queue="jobs")(lambda: None).enqueue()
        assert client.info("memory")["maxmemory"] == 2**30
        assert client.acl_save()
        with pytest.raises(redis.AuthenticationError):
            stranger.ping()
        for command in (check, *BACKUP.splitlines()):
            assert tool(command, "")[0] == 0

    monkeypatch.undo()
    with ServerProcess.start(tmp_path / "restored-data") as restored:
        assert run("XLEN jobs", restored) == "(integer) 1"

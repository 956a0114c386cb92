"""A password that ends in a newline is used as it is, with a warning that hides it."""

import pytest
from redis import Redis, connection

from felixresp.cli import flags
from felixresp.redaction import url_password_ends_in_newline
from felixresp.tools.queries.connection import Client
from felixresp.worker.client import pool_options
from tests.support.server_process import HOST, ServerProcess
from tests.support.waiting import until

WARNING = "ends in a newline"


@pytest.mark.parametrize(
    ("words", "variables", "warnings"),
    [
        (["--requirepass", "hunter2\n"], {}, 1),
        (["--user", "ann on >hunter2\n"], {}, 1),
        (["./felixresp.conf"], {}, 1),
        ([], {"FELIX_REQUIREPASS": "hunter2\r\n"}, 1),
        ([], {"FELIX_TLS_KEY_FILE_PASS": "hunter2\n"}, 1),
        ([], {"FELIX_STORE": "postgresql://ann:hunter2\n@localhost/queues"}, 1),
        (["--requirepass", "hunter2"], {"FELIX_REQUIREPASS": "hunter2\n"}, 0),
    ],
)
def test_in_a_setting(tmp_path, monkeypatch, *, capfd, words, variables, warnings):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "felixresp.conf").write_text('requirepass "hunter2\\n"\n')

    flags.read(words, variables)

    said = capfd.readouterr().err
    assert said.count(WARNING) == warnings
    assert "hunter2" not in said


@pytest.mark.parametrize(
    ("url", "ends_so"),
    [
        ("redis://:a\n@host", True),
        ("redis://ann:a%0A@host", True),
        ("unix:///socket?password=a\n", True),
        ("redis://:a@host\n", False),
        ("redis://:a%0Ab@host", False),
    ],
)
def test_in_a_url(url, ends_so):
    assert url_password_ends_in_newline(url) == ends_so


def test_in_commands_and_tools(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("A_PASSWORD", "hunter2\n")
    with ServerProcess.start(tmp_path) as server, Redis(HOST, server.port) as client:
        client.execute_command("ACL", "SETUSER", "ann", ">hunter2\n")
        client.config_set("requirepass", "hunter2\n")
        until(lambda: str(server.lines).count(WARNING) == 2)
        for _ in range(2):
            Client(server.url, "A_PASSWORD").close()

    said = capsys.readouterr().err
    assert said.count(f"A_PASSWORD {WARNING}") == 1
    assert "hunter2" not in said + str(server.lines)


def test_in_the_url_of_a_worker_or_producer(caplog):
    options = pool_options("redis://:hunter2%0A@localhost", connection)

    assert options["password"] == "hunter2\n"
    assert WARNING in caplog.text
    assert "hunter2" not in caplog.text

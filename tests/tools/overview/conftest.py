"""One real server, and the tools run in this process."""

from __future__ import annotations

import shlex

import pytest
from prometheus_client.parser import text_string_to_metric_families
from redis import Redis

from felixresp.cli.subcommands import SUBCOMMANDS
from tests.support.server_process import HOST, ServerProcess
from tests.tools.web.reader import Reader


class Tools:
    def __init__(self, port, reader, capsys):
        self.redis = Redis(HOST, port, protocol=2)
        self.reader, self._capsys = reader, capsys
        self.url = f"redis://{HOST}:{port}"

    def ask(self, *lines):
        """Run commands; return the last reply."""
        return [self.redis.execute_command(*shlex.split(line)) for line in lines][-1]

    def call(self, line, status=0):
        """What the command line prints, with single spaces."""
        tool, *words = shlex.split(line)
        run = SUBCOMMANDS[tool].load().run
        assert run([*words, "--url", self.url]) == status
        return " ".join("".join(self._capsys.readouterr()).split())

    def page(self, path):
        answer = self.reader.get(path)
        assert answer.status == 200, answer.text
        return answer

    def metrics(self):
        """By name and the labels' values."""
        families = text_string_to_metric_families(self.page("/metrics").html)
        return {
            " ".join(
                (one.name.removeprefix("felixresp_"), *one.labels.values())
            ): one.value
            for family in families
            for one in family.samples
        }

    def restrict(self, rules):
        """From now on the command line and the pages act as a user with these rules."""
        self.ask(f"ACL SETUSER viewer reset on >LOOK {rules}")
        self.url = self.url.replace("//", "//viewer:LOOK@")
        self.reader.sign_in("viewer", "LOOK")


@pytest.fixture(scope="package")
def server(tmp_path_factory):
    with ServerProcess.start(tmp_path_factory.mktemp("data")) as process:
        yield process


@pytest.fixture
def tools(server, capsys):
    with Reader(server.url) as reader:
        found = Tools(server.port, reader, capsys)
        with found.redis:
            found.ask("FLUSHALL")
            yield found

"""One node with four shards, which the tests of a run share."""

from __future__ import annotations

from importlib import import_module

import pytest

from tests.shards.nodes import Node, key_in
from tests.support.wire import Wire

SHARDS = 4


def keys_of_all(prefix):
    """A key of each shard, by the shard's ID."""
    return [key_in(shard, SHARDS, prefix).encode() for shard in range(SHARDS)]


@pytest.fixture(scope="package")
def node(tmp_path_factory):
    with Node(tmp_path_factory.mktemp("data"), SHARDS) as node:
        yield node


@pytest.fixture
def client(node):
    """At the plain port of an empty node."""
    with Wire(node.port) as client:
        client.call("FLUSHALL")
        yield client


@pytest.fixture
def tool(capsys, monkeypatch, node):
    monkeypatch.setenv("FELIXRESP_URL", node.url)
    monkeypatch.setattr("signal.signal", lambda *_: None)

    def run(module, *words):
        status = import_module(f"felixresp.cli.{module}").run(list(map(str, words)))
        out, errors = capsys.readouterr()
        return status, out + errors

    return run

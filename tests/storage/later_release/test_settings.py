"""A group setting of a later release is kept, logged and not applied."""

from __future__ import annotations

import pytest

from felixresp.engine.changes import Configured
from tests.storage.harness import JournalHarness, small
from tests.storage.postgresql.harness import PostgresHarness
from tests.storage.repair.samples import repair
from tests.support.server_process import ServerProcess
from tests.support.snapshots import copy_directory
from tests.support.waiting import until
from tests.support.wire import Wire, entry_ids

pytestmark = pytest.mark.slow(everywhere=True)

LATER = {"shiny": "a\nb", "max-attempts": "7", "dead-letters-full": "archive"}
LOGGED = (
    "group 'workers' of stream '{}' has unknown settings, perhaps of a later release,"
    r" which are kept but not applied: 'shiny a\nb, dead-letters-full archive'"
)


def store_settings(harness, settings=LATER) -> None:
    harness.append(2)
    group = harness.group()
    group.record(Configured(group, dict(settings), False, 0, 0))
    harness.commit()
    harness.finish()


@pytest.fixture(params=["directory", "PostgreSQL"])
def either(request, tmp_path):
    if request.param == "directory":
        harness = JournalHarness(tmp_path, small())
    else:
        harness = PostgresHarness(request.getfixturevalue("database"), small())
    harness.open()
    yield harness
    harness.close()


@pytest.mark.parametrize("restart", ["stop", "crash"])
def test_it_outlasts_restarts_and_other_settings(either, restart):
    store_settings(either)

    getattr(either, restart)()
    either.resume()

    assert either.keyspace.ledger.notices.count(LOGGED.format("jobs")) == 1
    settings = either.group().settings
    assert (settings.group_max_attempts, settings.group_dead_letters_full) == (
        7,
        "block",
    )
    either.configure({"max-attempts": "8"})
    either.commit()
    either.finish()
    getattr(either, restart)()
    assert either.group().own_settings == LATER | {"max-attempts": "8"}


def test_a_dump_carries_it(harness):
    store_settings(harness)

    harness.copy(b"jobs", b"copy", outside=True)

    assert harness.group(key=b"copy").own_settings == LATER
    assert LOGGED.format("copy") in harness.keyspace.ledger.notices


def test_its_line_in_the_log_is_bounded(harness):
    store_settings(harness, {"shiny": "x" * 10_000})

    harness.resume()

    assert 500 < len(harness.keyspace.ledger.notices[-1]) < 1000


@pytest.mark.parametrize("saved", [False, True])
def test_a_repair_finds_nothing_and_a_server_delivers(harness, tmp_path, saved):
    store_settings(harness)
    if saved:
        harness.stop()
    copy_directory(harness.directory, directory := tmp_path / "copy")

    assert repair(directory) == ""

    with ServerProcess.start(directory) as server, Wire(server.port) as wire:
        read = "XREADGROUP", "GROUP", "workers", "ann", "STREAMS", "jobs", ">"
        assert len(entry_ids(wire.call(*read))) == 2
        until(lambda: LOGGED.format("jobs") in "".join(server.lines))

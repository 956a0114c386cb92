"""The worker and the tests of guides/from-redis.md. For the move itself, see
tests/cli/copy/test_switch.py."""

from __future__ import annotations

import re
from unittest.mock import Mock, patch

import pytest
import yaml

from felixresp.config import VARIABLES
from tests.docs.support.clocked_client import ClockedClient, comes_after, typed
from tests.docs.support.commands import lines, paste, split
from tests.docs.support.pages import NO_SERVER, Page, local
from tests.docs.support.shell import Shell
from tests.support.needs import needs
from tests.support.repository import ROOT
from tests.support.server_process import (
    HOST,
    SETTINGS,
    ServerProcess,
    free_port,
)
from tests.worker.running import dead_letters

PAGE = Page("guides/from-redis.md")
MINUTE_MS = 60_000


@pytest.fixture
def worker(clock):
    clock.driver.script("XGROUP CREATE jobs workers 0 MKSTREAM\nXADD jobs 1 file a")
    names = {"__name__": "worker", "videos": Mock()}
    PAGE.run("What changes for your workers", names, NO_SERVER)
    names["r"] = ClockedClient(clock)
    return names


def test_the_unchanged_worker_keeps_even_its_first_long_job(clock, worker):
    worker["videos"].encode.side_effect = SystemExit  # Leaves the endless loop.

    with pytest.raises(SystemExit):
        worker["main"]()

    assert comes_after(clock, 10 * MINUTE_MS) == ["1-0"]


def test_the_job_of_a_dead_worker_is_redelivered_soon(clock, worker):
    worker["poll"]()
    for _ in range(65):  # In steps, so that the claim is renewed on time.
        clock.advance(1000)
    worker["r"].die()

    assert comes_after(clock, 10_000) == ["1-0"]


def attempts(clock, worker, step_ms):
    """The steps of the clock at which a job that always fails is run."""
    worker["videos"].encode.side_effect = OSError("no disk")
    for step in range(70):
        for _ in range(2):
            for job in worker["poll"]():
                worker["handle"](*job)
                yield step
        clock.advance(step_ms)


def test_a_failing_job_is_retried_every_ten_minutes_until_it_is_dead(clock, worker):
    assert list(attempts(clock, worker, MINUTE_MS)) == [0, 10, 20, 30, 40]
    assert len(dead_letters(worker["r"])) == 1


def test_without_the_loop_retries_are_quick_and_have_a_reason(clock, worker):
    clock.driver.script(typed(PAGE, "Remove the recovery loop"))
    PAGE.run("Remove the recovery loop", worker, NO_SERVER)

    assert list(attempts(clock, worker, 1000)) == [0, 0, 1, 3, 7]
    assert dead_letters(worker["r"])[0]["reason"] == "OSError('no disk')"


def run_all(worker):
    while jobs := worker["poll"]():
        worker["handle"](*jobs[0])


def test_jobs_that_failed_between_the_deploy_and_the_switch_run_again(clock, worker):
    clock.driver.script("XGROUP CONFIG SET jobs workers mode redis")
    without_loop, _ = PAGE.blocks("python", "Remove the recovery loop")
    exec(without_loop, worker)
    worker["videos"].encode.side_effect = [OSError("no disk"), None]
    run_all(worker)

    clock.driver.script(typed(PAGE, "Remove the recovery loop"))
    clock.advance(10 * MINUTE_MS)
    run_all(worker)

    assert worker["videos"].encode.call_count == 2


def test_without_the_loop_an_outage_makes_few_dead_letters(clock, worker):
    clock.driver.script(typed(PAGE, "Remove the recovery loop"))
    PAGE.run("Remove the recovery loop", worker, NO_SERVER)
    worker["videos"].encode.side_effect = OSError("the database is down")

    for _ in range(240):
        clock.driver.script("XADD jobs * file a")
        run_all(worker)
        clock.advance(5000)

    assert len(dead_letters(worker["r"])) <= 10


def test_the_last_step_changes_the_mode_of_new_groups_only(clock):
    clock.driver.script("CONFIG SET group-mode redis\nXGROUP CREATE s old 0 MKSTREAM")

    clock.driver.script(typed(PAGE, "Finish the move"))
    clock.driver.script("XGROUP CREATE s new 0")

    groups = clock.driver.keyspace.stream(0, b"s").groups
    assert (groups[b"old"].mode.name, groups[b"new"].mode.name) == ("redis", "lease")


def test_with_twice_the_timeout_the_loop_gets_every_retry(clock, worker):
    *_, configure = typed(PAGE, "Keep your own dead-letter handling").splitlines()
    clock.driver.script(configure)

    assert list(attempts(clock, worker, MINUTE_MS)) == list(range(0, 70, 10))
    # The last attempt began 10 minutes ago, and a read must wait as long again.
    assert comes_after(clock, 10 * MINUTE_MS) == ["1-0"]


def test_mode_redis_neither_limits_attempts_nor_redelivers(clock, worker):
    *_, configure = typed(PAGE, "Groups exactly as in Redis").splitlines()
    clock.driver.script(configure)

    assert list(attempts(clock, worker, MINUTE_MS)) == list(range(0, 70, 10))
    assert comes_after(clock, 60 * MINUTE_MS) == []


def test_the_server_of_the_compose_file_is_healthy_and_runs_scripts(tmp_path):
    service = yaml.safe_load(*PAGE.blocks("yaml"))["services"]["redis"]
    _, *health_check = service["healthcheck"]["test"]
    (volume,) = service["volumes"]

    with (
        patch.dict(SETTINGS, service["environment"], FELIX_BIND=HOST),
        ServerProcess.start(tmp_path) as server,
    ):
        printed = Shell(server.port).run(" ".join(health_check), "EVAL 'return 7' 0")

    assert printed == "ready\n(integer) 7\n"
    assert service["environment"]["FELIX_PROTECTED_MODE"] == "no"
    assert service["environment"].keys() <= set(VARIABLES)
    assert f"FELIX_DIR={volume.split(':')[1]}\n" in (ROOT / "Dockerfile").read_text()


def save(directory, *headings):
    for heading in headings:
        for code in PAGE.blocks("python", heading):
            (directory / code.split()[1]).write_text(local(code, NO_SERVER))


@needs("redis-server", "redis-cli")
@pytest.mark.slow
def test_a_suite_runs_on_both_servers_by_a_variable(tmp_path):
    headings = "In any language", "Differences to expect"
    save(tmp_path, *headings)
    ports = {"7001": free_port(), "7002": free_port()}
    script = "".join(code for one in headings for code in PAGE.blocks("sh", one))
    script = re.sub("700[12]", lambda found: str(ports[found[0]]), script)
    commands = lines(script.replace("$(mktemp -d)", str(tmp_path / "data")))
    theirs, ours = (words[1:-1] for words in split(*commands[:2]))

    with (
        ServerProcess.start(tmp_path, *ours) as server,
        ServerProcess.start_redis(tmp_path, *theirs),
    ):
        on_redis, by_default, _, in_mode_redis = [
            paste(f"{line} || true", tmp_path, server.port) for line in commands[2:]
        ]

    assert "= 2 passed" in on_redis
    assert "= 1 failed, 1 passed" in by_default
    assert "FAILED test_limits.py" in by_default
    assert "assert 0 == 1" in by_default
    assert "= 2 passed" in in_mode_redis


@needs("redis-server")
@pytest.mark.slow
def test_the_parametrized_fixture_runs_each_test_on_both_servers(tmp_path):
    save(tmp_path, "In any language", "In one pytest run", "Differences to expect")
    [shown] = PAGE.blocks("text", "In one pytest run")

    output = paste("! pytest -v", tmp_path)

    for line in shown.splitlines():
        assert line in output
    assert "without_limit[felixresp] FAILED" in output
    assert "= 1 failed, 3 passed in" in output

"""Users who installed felixresp have its fixtures, and those who ask for none do not
notice it."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
from configparser import ConfigParser
from pathlib import Path

import pytest
import redis

from felixresp.worker import Job
from tests.docs.support.commands import lines, paste
from tests.docs.support.pages import NO_SERVER, Page, local
from tests.support.children import has_ended
from tests.support.needs import NODE_MODULES, needs
from tests.support.repository import ROOT
from tests.support.server_process import ServerProcess
from tests.support.waiting import WAIT_S, until

# No container runs here: cli/test_containers.py has the command of Testcontainers.
_BLOCKS = Page("guides/testing.md").blocks("python")
EXAMPLE = local("".join(b for b in _BLOCKS if "testcontainers" not in b), NO_SERVER)
TWO_TESTS = """
import os

def note(url):
    with open(os.environ["NOTES"], "a") as notes:
        notes.write(url + "\\n")

def test_one(felixresp_client, felixresp_url):
    assert felixresp_client.set("a", 1, nx=True)
    note(felixresp_url)

def test_other(felixresp_client, felixresp_url):
    assert felixresp_client.set("a", 1, nx=True)
    note(felixresp_url)
"""
CLOCK_AND_SETTINGS = """
import time

import pytest
import redis

@pytest.fixture
def lock(felixresp_client):
    felixresp_client.set("lock", 1)
    yield
    assert felixresp_client.delete("lock") == 1  # The clock has not emptied it yet.

@pytest.mark.parametrize("fails", [False, True, False, True])
def test_it(lock, felixresp_client, felixresp_clock, felixresp_settings, fails):
    r = felixresp_client
    assert abs(r.time()[0] - time.time()) < 3600
    assert r.config_get("group-max-attempts") == {"group-max-attempts": "5"}
    felixresp_settings(group_max_attempts=2, group_poison_isolation=False)
    felixresp_settings(group_max_attempts=3)
    felixresp_clock.advance(86_400.5)
    assert 82_800 < r.time()[0] - time.time() < 90_000
    assert r.config_get("group-poison-*") == {"group-poison-isolation": "no"}
    if fails:
        pytest.xfail("it ends with an exception")

def test_a_password(felixresp_url, felixresp_clock, felixresp_settings):
    felixresp_settings(requirepass="secret")
    felixresp_clock.advance(86_400)
    with redis.from_url(felixresp_url) as r, pytest.raises(redis.AuthenticationError):
        r.ping()

def test_killed_connections(felixresp_client, felixresp_clock, felixresp_settings):
    felixresp_settings(group_max_attempts=2)
    felixresp_client.client_kill_filter(_type="normal")
    felixresp_clock.advance(86_400)

def test_mistakes(felixresp_clock, felixresp_settings):
    with pytest.raises(ValueError, match="cannot go back"):
        felixresp_clock.advance(-1)
    for name in ("group_max_attemps", "durability"):
        with pytest.raises(pytest.fail.Exception, match=name.replace("_", "-")):
            felixresp_settings(group_max_attempts=1, **{name: "none"})

def test_every_setting_comes_back(felixresp_client, felixresp_settings):
    changed = 0
    for name, value in felixresp_client.config_get().items():
        try:
            felixresp_settings(**{name: value})
            changed += 1
        except pytest.fail.Exception:
            pass
    assert changed > 50

def test_without_them(felixresp_client):
    assert abs(felixresp_client.time()[0] - time.time()) < 3600
    assert [*felixresp_client.config_get("group-max-attempts").values()] == ["5"]
"""
NO_DEBUG = """
import redis

def test_one(felixresp_client, felixresp_worker): pass

def test_other(felixresp_server):
    with redis.from_url(felixresp_server) as r:
        assert "cmdstat_debug" not in r.info("commandstats")
"""
NOT_ASKED = """
import sys

def test_it():
    assert "felixresp.pytest_plugin" in sys.modules
    assert not {"redis", "felixresp.cli", "felixresp.config"} & {*sys.modules}
"""
WITHOUT_CLIENT = "def test_it(felixresp_clock, felixresp_settings): pass"
OWN_QUEUE = """
def test_it(felixresp_client):
    import queue
    assert felixresp_client.set(queue.NAME, 1)
"""
READS_AT_IMPORT = "import os\nURL = os.environ['REDIS_URL']\n"
EARLY_SERVER = """
import os

import conftest
import redis
from django.conf import settings

def test_one(felixresp_client, felixresp_url, felixresp_restart):
    assert conftest.URL == settings.URL == os.environ["BROKER_URL"] == felixresp_url
    felixresp_client.set("order", 1)
    felixresp_restart()
    with redis.from_url(conftest.URL) as r:
        assert r.exists("order")
    with open(os.environ["NOTES"], "a") as notes:
        notes.write(felixresp_url + "\\n")

test_other = test_one
"""
FAILURES = """
import pytest
import redis

from felixresp.testing import outage

def test_a_password(
    felixresp_url, felixresp_clock, felixresp_settings, felixresp_restart
):
    felixresp_settings(requirepass="secret", group_max_attempts=2)
    with outage(felixresp_url):
        felixresp_clock.advance(60)
        felixresp_settings(group_mode="redis")
    felixresp_restart()
    felixresp_clock.advance(60)
    with redis.from_url(felixresp_url, password="secret") as r:
        assert r.info("server")["clock_ahead_ms"] == 120_000
        assert r.config_get("group-mode") == {"group-mode": "redis"}

def test_the_next(felixresp_client):
    r = felixresp_client
    assert not r.info("server").get("clock_ahead_ms")
    assert r.config_get("group-mode") == {"group-mode": "lease"}
    assert r.config_get("group-max-attempts") == {"group-max-attempts": "5"}
    assert len(r.client_list()) == 1
"""
OVERRIDDEN = """
import pytest

from felixresp.testing import Server

@pytest.fixture(scope="session", params=["", "/0"])
def felixresp_server(request):
    with Server("--requirepass=secret") as server:
        yield server.url + request.param

def test_it(felixresp_restart):
    felixresp_restart()
"""
OWNER = """
from felixresp.cli.temporary_server import temporary_server

with temporary_server() as port:
    print(port, flush=True)
    input()
"""


@pytest.fixture
def environment(tmp_path: Path) -> dict[str, str]:
    """That of a user who installed felixresp, with the entry points of setup.cfg."""
    setup = ConfigParser()
    setup.read(ROOT / "setup.cfg")
    points = setup["options.entry_points"]["pytest11"]
    installed = tmp_path / "site" / "felixresp-0.dist-info"
    installed.mkdir(parents=True)
    (installed / "METADATA").write_text("Name: felixresp\nVersion: 0\n")
    (installed / "entry_points.txt").write_text(f"[pytest11]{points}\n")
    (tmp_path / "temporary").mkdir()
    return os.environ | {
        "NOTES": str(tmp_path / "notes"),
        "PYTHONPATH": f"{installed.parent}:{ROOT}",
        "TMPDIR": str(tmp_path / "temporary"),
    }


def run_tests(text: str, environment: dict[str, str], *options: str) -> str:
    """What pytest says in the end. Nothing may be left, and no warning is allowed."""
    directory = Path(environment["NOTES"]).parent
    (directory / "test_of_a_user.py").write_text(text)
    command = [sys.executable, "-m", "pytest", "-q", "-W", "error", *options]
    done = subprocess.run(
        [*command, "-p", "no:cacheprovider", "test_of_a_user.py"],
        cwd=directory,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert not list(Path(environment["TMPDIR"]).glob("felixresp-*"))
    return done.stdout + done.stderr


def test_the_page_shows_tests_that_pass(environment: dict[str, str]) -> None:
    assert "\n15 passed" in run_tests(EXAMPLE, environment, "-k", "not trio")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_under_command", "options", "warnings"),
    [
        (True, [], 1),
        (True, ["-n2"], 1),
        (True, ["-o", "felixresp_env=REDIS_URL"], 0),
        (False, [], 0),
    ],
)
def test_the_fixtures_warn_of_the_server_of_felixresp_test(
    environment, is_under_command, options, warnings
):
    environment["FELIXRESP_TEST"] = "1" if is_under_command else ""

    said = run_tests(TWO_TESTS, environment, *options)

    assert "\n2 passed" in said
    assert said.count("with felixresp_env = REDIS_URL") == warnings


@needs("node-redis")
@pytest.mark.slow
def test_the_page_shows_a_test_in_node(tmp_path: Path) -> None:
    (tmp_path / "jobs.test.js").write_text(*Page("guides/testing.md").blocks("js"))
    shutil.copy(tmp_path / "jobs.test.js", tmp_path / "next.test.js")
    (command,) = re.findall(
        "`(felixresp test node .*)`", Page("guides/testing.md").text
    )

    assert "pass 2" in paste(f"NODE_PATH={NODE_MODULES} {command}", tmp_path)


@pytest.mark.slow
def test_the_page_shows_a_test_with_unittest(tmp_path: Path) -> None:
    page = Page("guides/testing.md")
    (tmp_path / "test_locks.py").write_text(*page.blocks("python", "unittest"))
    command, _ = lines(*page.blocks("sh", "Other test runners"))

    said = paste(f"{command} 2>&1".replace("python", sys.executable), tmp_path)

    assert "Ran 1 test" in said


@needs("node-redis")
@pytest.mark.slow
def test_the_test_in_node_empties_no_durable_server(tmp_path: Path) -> None:
    (tmp_path / "jobs.test.js").write_text(*Page("guides/testing.md").blocks("js"))
    with (
        ServerProcess.start(tmp_path / "data") as server,
        redis.Redis.from_url(server.url) as client,
    ):
        client.set("order", 1)
        done = subprocess.run(
            ["node", "--test", "jobs.test.js"],
            cwd=tmp_path,
            env=os.environ | {"NODE_PATH": NODE_MODULES, "REDIS_URL": server.url},
            capture_output=True,
            text=True,
            timeout=WAIT_S,
            check=False,
        )

        assert "--durability none" in done.stdout
        assert client.exists("order")


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize(
    "options", [(), pytest.param(("-n2",), marks=pytest.mark.slow)]
)
def test_the_next_test_has_the_real_time_and_the_earlier_settings(
    environment: dict[str, str], options: tuple[str, ...]
) -> None:
    said = run_tests(CLOCK_AND_SETTINGS, environment, *options)

    assert "\n7 passed, 2 xfailed in" in said, said


@pytest.mark.slow
def test_the_other_fixtures_send_no_debug(environment: dict[str, str]) -> None:
    assert "2 passed" in run_tests(NO_DEBUG, environment)


@pytest.mark.slow
def test_the_clock_and_the_settings_outlast_an_outage_and_a_restart(
    environment: dict[str, str],
) -> None:
    said = run_tests(FAILURES, environment)

    assert "\n2 passed in" in said, said


@pytest.mark.slow
def test_a_restart_needs_the_url_of_a_server(environment: dict[str, str]) -> None:
    said = run_tests(OVERRIDDEN, environment)

    assert "1 passed, 1 error" in said, said
    assert "give the url of a felixresp.testing.Server" in said


@pytest.mark.slow
def test_a_password_keeps_the_fixtures_from_emptying_another_server(
    environment: dict[str, str], tmp_path: Path
) -> None:
    with ServerProcess.start(tmp_path / "data", "--requirepass=secret") as server:
        url = server.url.replace("//", "//:secret@")
        with redis.Redis.from_url(url) as client:
            client.set("order", 1)

            said = run_tests(OVERRIDDEN.replace("server.url", repr(url)), environment)

            assert "cannot be emptied" in said, said
            assert client.exists("order")


@pytest.fixture
def early(environment: dict[str, str], tmp_path: Path) -> dict[str, str]:
    """That of a project with felixresp_env, whose REDIS_URL names a real server."""
    (settings,) = Page("guides/testing.md").blocks("ini")
    (tmp_path / "pytest.ini").write_text(f"{settings.strip()} BROKER_URL\n")
    return environment | {"REDIS_URL": NO_SERVER}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "servers"),
    [((), 1), (("-n2", "--dist=each"), 2)],
)
def test_the_server_starts_before_any_import(
    early: dict[str, str], tmp_path: Path, options: tuple[str, ...], servers: int
) -> None:
    for name in ("conftest.py", "site_settings.py"):
        (tmp_path / name).write_text(READS_AT_IMPORT)

    said = run_tests(EARLY_SERVER, early, "--ds=site_settings", *options)

    assert f"\n{2 * servers} passed" in said, said
    assert len({*Path(early["NOTES"]).read_text().split()}) == servers


@pytest.mark.slow
@pytest.mark.parametrize(
    ("in_conftest", "options"), [(True, ()), (False, ()), (False, ("-n1",))]
)
def test_a_run_stops_if_the_variable_gets_another_server(
    early: dict[str, str], tmp_path: Path, in_conftest: bool, options: tuple[str, ...]
) -> None:
    (tmp_path / "shop.py").write_text("import os; os.environ['REDIS_URL'] = 'redis://'")
    (tmp_path / "conftest.py").write_text("import shop" if in_conftest else "")

    said = run_tests("import shop\ndef test_it(): pass", early, *options)

    assert "set it in only one place" in said, said
    assert "1 passed" not in said


@pytest.mark.slow
def test_the_variable_may_get_another_scheme_and_database(
    early: dict[str, str], tmp_path: Path
) -> None:
    url = "os.environ['REDIS_URL']"
    change = f"import os; {url} = {url}.replace('redis', 'felixresp') + '/1'"
    (tmp_path / "conftest.py").write_text(change)

    assert "1 passed" in run_tests("def test_it(): pass", early)


@pytest.mark.slow
def test_the_fixtures_refuse_a_second_server(early: dict[str, str]) -> None:
    said = run_tests(OVERRIDDEN, early)

    assert "2 errors" in said, said
    assert "another server than your felixresp_server" in said


@pytest.mark.slow
def test_a_run_stops_if_the_plugin_is_loaded_too_late(
    early: dict[str, str], tmp_path: Path
) -> None:
    (tmp_path / "conftest.py").write_text("pytest_plugins = 'felixresp.pytest_plugin'")
    early["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"

    assert "add -p felixresp.pytest_plugin" in run_tests("def test_it(): pass", early)


def test_a_job_can_be_made_by_hand() -> None:
    job = Job({"to": "ann"}, attempts=3, last_reason="busy")

    assert (job, job.attempts, job.last_reason) == ({"to": "ann"}, 3, "busy")


@pytest.mark.parametrize(("options", "servers"), [((), 1), (("-n2",), 2)])
@pytest.mark.slow
def test_each_test_begins_with_an_empty_server(
    environment: dict[str, str], options: tuple[str, ...], servers: int
) -> None:
    said = run_tests(TWO_TESTS, environment, *options)

    assert "2 passed" in said, said
    assert len({*Path(environment["NOTES"]).read_text().split()}) == servers


@pytest.mark.parametrize("is_on_pythonpath", [False, True])
@pytest.mark.slow
def test_modules_of_the_project_do_not_reach_the_server(
    environment: dict[str, str], tmp_path: Path, is_on_pythonpath: bool
) -> None:
    for name in ("queue", "ssl", "lmdb", "xxhash", "hiredis"):
        (tmp_path / f"{name}.py").write_text("NAME = 'of the project'")
    if is_on_pythonpath:
        environment["PYTHONPATH"] += f":{tmp_path}"
    environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"  # Others need the real ones.

    # In newer Pythons, the debugger that pytest imports needs the real ssl too.
    plugins = "-p", "felixresp.pytest_plugin", "-p", "no:debugging"
    said = run_tests(WITHOUT_CLIENT, environment, *plugins)

    assert "1 passed" in said, said


@pytest.mark.parametrize("first_line", ["", "import queue"])
@pytest.mark.slow
def test_the_client_works_beside_a_queue_py(
    environment: dict[str, str], tmp_path: Path, first_line: str
) -> None:
    """redis-py imports the standard one, and the test still gets the project's."""
    (tmp_path / "queue.py").write_text("NAME = 'jobs'")
    environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    text = first_line + OWN_QUEUE

    said = run_tests(text, environment, "-p", "felixresp.pytest_plugin")

    assert "1 passed" in said, said


@pytest.mark.slow
def test_who_asks_for_no_server_loads_nothing(environment: dict[str, str]) -> None:
    assert "1 passed" in run_tests(NOT_ASKED, environment)


@pytest.mark.slow(everywhere=True)
def test_a_killed_run_leaves_neither_process_nor_data(
    environment: dict[str, str],
) -> None:
    command = [sys.executable, "-c", OWNER]
    with subprocess.Popen(
        command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as owner:
        assert owner.stdout is not None
        with redis.Redis(port=int(owner.stdout.readline())) as client:
            server = client.info("server")["process_id"]
        owner.send_signal(signal.SIGKILL)

    until(lambda: has_ended(server))

    assert list(Path(environment["TMPDIR"]).iterdir()) == []

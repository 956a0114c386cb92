"""``felixresp web --demo`` shows a working shop, and leaves nothing behind."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.request import urlopen

import pytest
import redis

from tests.support import fork_server
from tests.support.children import children, kill_with_descendants
from tests.support.extras import advice_for
from tests.support.repository import ROOT
from tests.support.server_process import ServerProcess
from tests.support.waiting import WAIT_S, until

Demo = subprocess.Popen[str]


@contextmanager
def started(directory: Path, port: int = 0, **variables: str) -> Iterator[Demo]:
    """Runs in a project whose modules have the names of those that the demo needs."""
    (directory / "tmp").mkdir()
    for name in ("queue", "random", "pydantic", "lmdb"):
        (directory / f"{name}.py").write_text("raise ImportError")
    variables |= {"PYTHONPATH": str(ROOT), "TMPDIR": str(directory / "tmp")}
    with subprocess.Popen(
        [sys.executable, "-P", "-m", "felixresp", "web", "--demo", f"--port={port}"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        cwd=directory,
        env=os.environ | variables,
    ) as demo:
        try:
            yield demo
        finally:
            if demo.poll() is None:
                kill_with_descendants(demo.pid)


def addresses(demo: Demo) -> list[str]:
    """The URLs of the server and of the dashboard."""
    return [re.search(r"\w+://[\d.:]+", demo.stdout.readline())[0] for _ in range(2)]


def processes(directory: Path) -> list[str]:
    """The processes that have inherited the demo's environment, without zombies."""
    found = []
    for file in Path("/proc").glob("[0-9]*/environ"):
        with suppress(OSError):
            if f"TMPDIR={directory}/tmp\0".encode() in file.read_bytes():
                found.append(file.parent.name)
    return found


def ended(demo: Demo, directory: Path) -> tuple[int, str]:
    """Check that nothing is left. Return the exit status and the standard error."""
    status = demo.wait(WAIT_S)
    if status != -signal.SIGKILL:
        assert list((directory / "tmp").iterdir()) == []
    until(lambda: not processes(directory))
    assert list((directory / "tmp").iterdir()) == []
    return status, demo.stderr.read()


@pytest.mark.slow
def test_every_state_has_jobs_and_no_other_server_is_touched(
    tmp_path: Path, server: ServerProcess
) -> None:
    other = redis.Redis.from_url(server.url)
    connections = other.info("stats")["total_connections_received"]
    variables = {
        "FELIXRESP_URL": server.url,
        "FELIXRESP_PASSWORD": "secret",
        "FELIX_PORT": str(server.port),
        "FELIX_REQUIREPASS": "secret",
        "DJANGO_SETTINGS_MODULE": "missing.settings",
    }

    with other, started(tmp_path, **variables) as demo:
        url, pages = addresses(demo)

        def shows(text: str, path: str) -> bool:
            with urlopen(f"{pages}/{path}", timeout=WAIT_S) as answer:
                return text in answer.read().decode()

        for queue, state, text in (
            ("images", "waiting", "shop.resize_photo"),
            ("payments", "retrying", "502 Bad Gateway"),
            ("mail", "dead", "no such user"),
            ("orders", "suspended", "shop.fulfil"),
            ("shipping", "running", "shop.book_parcel"),
            ("mail", "scheduled", "shop.ask_for_review"),
            ("orders", "succeeded", "shop.fulfil"),
            ("payments", "succeeded", "order-2051"),  # Placed after the start.
        ):
            listing = (
                "jobs",
                "list",
                queue,
                "--url",
                url,
                "--state",
                state,
                "--text",
                text,
            )
            until(lambda: text in fork_server.run(*listing, "--json").stdout)  # noqa: B023
        assert shows("payments", "")
        assert shows("kim@example.com", "keys?key=mail&only=paused")
        assert shows("shop.import_catalog", "cron")
        assert len(processes(tmp_path)) >= 4
        demo.terminate()

        assert ended(demo, tmp_path) == (0, "")
        assert other.info("stats")["total_connections_received"] == connections


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGKILL])
@pytest.mark.slow
def test_a_signal_leaves_nothing(tmp_path: Path, number: int) -> None:
    with started(tmp_path) as demo:
        addresses(demo)
        until(lambda: len(processes(tmp_path)) >= 4)

        demo.send_signal(number)

        assert ended(demo, tmp_path)[1] == ""


@pytest.mark.parametrize("started_processes", [1, 2])
@pytest.mark.slow
def test_ctrl_c_during_the_start_leaves_nothing(
    tmp_path: Path, started_processes: int
) -> None:
    with started(tmp_path) as demo:
        until(lambda: len(children(demo.pid)) >= started_processes)
        own = {str(pid) for pid in children(demo.pid)}

        until(lambda: demo.send_signal(signal.SIGINT) or demo.poll() is not None)

        assert own.isdisjoint(processes(tmp_path))
        assert ended(demo, tmp_path)[1] == ""


@pytest.mark.slow
def test_a_port_that_is_taken_leaves_nothing(
    tmp_path: Path, server: ServerProcess
) -> None:
    with started(tmp_path, server.port) as demo:
        status, errors = ended(demo, tmp_path)

    assert status == 1
    assert "address already in use" in errors


@pytest.mark.slow
def test_a_closed_output_leaves_nothing(tmp_path: Path) -> None:
    with started(tmp_path) as demo:
        demo.stdout.close()

        assert ended(demo, tmp_path) == (128 + signal.SIGPIPE, "")


@pytest.mark.parametrize("flag", [(), ("--url",)])
def test_it_refuses_a_server(server: ServerProcess, flag: tuple[str, ...]) -> None:
    done = fork_server.run("web", "--demo", *flag, server.url)

    assert done.returncode == 2
    assert "leave out the URL" in done.stderr


@pytest.mark.parametrize("package", ["aiohttp", "pydantic"])
@pytest.mark.slow
def test_without_its_packages_it_says_what_to_install(package: str) -> None:
    code = f"import sys; sys.modules[{package!r}] = None"
    main = f"{code}\nfrom felixresp.cli import main\nraise SystemExit(main())"
    command = [sys.executable, "-c", main, "web", "--demo", "--port=0"]

    done = subprocess.run(
        command, capture_output=True, text=True, timeout=WAIT_S, check=False
    )

    assert done.returncode == 1
    assert advice_for("tasks,web") in done.stderr

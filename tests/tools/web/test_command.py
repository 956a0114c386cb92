"""``felixresp web`` starts, ends, and says what is wrong with a call."""

from __future__ import annotations

import resource
import socket
import subprocess
import sys
from contextlib import ExitStack
from urllib.request import urlopen

import pytest
from redis import Redis

from tests.support import fork_server
from tests.support.extras import advice_for
from tests.support.needs import needs
from tests.support.server_process import HOST, ServerProcess
from tests.support.waiting import WAIT_S, until
from tests.tools.web.access.test_required_sign_in import names_both_ways_out
from tests.tools.web.process import dashboard, pages

pytestmark = pytest.mark.slow(everywhere=True)


@pytest.mark.slow
def test_it_serves_the_pages_until_it_is_told_to_end(server: ServerProcess) -> None:
    with pages(server.url) as address, urlopen(f"{address}/") as answer:
        assert answer.status == 200
        assert answer.headers["Content-Type"] == "text/html; charset=utf-8"


@pytest.mark.slow
@pytest.mark.parametrize("flag", ["--public-url", "--url"])
def test_with_a_public_url_and_no_password_it_is_closed_and_says_so(
    server: ServerProcess, flag: str
) -> None:
    with dashboard(server.url, flag, "https://ops.example") as web:
        with urlopen(f"http://{HOST}:{web.port}/") as answer:
            assert "/sign-in" in answer.url
        until(lambda: any(map(names_both_ways_out, web.lines)))


@pytest.mark.slow
def test_anonymous_visitors_are_allowed_until_there_is_a_password(
    server: ServerProcess, redis: Redis
) -> None:
    flags = "--public-url=https://ops.example", "--allow-anonymous"
    with pages(server.url, *flags) as address:
        with urlopen(f"{address}/") as answer:
            assert "/sign-in" not in answer.url

        redis.execute_command("ACL", "SETUSER", "default", ">secret")

        with urlopen(f"{address}/") as answer:
            assert "/sign-in" in answer.url


@pytest.mark.slow
@needs("prlimit")
def test_at_its_limit_on_open_files_it_logs_one_line(server: ServerProcess) -> None:
    with dashboard(server.url) as web:
        resource.prlimit(web.pid, resource.RLIMIT_NOFILE, (40, 40))
        with ExitStack() as browsers:
            for _ in range(60):
                browsers.enter_context(socket.create_connection((HOST, web.port)))
            until(lambda: len(web.lines) > 1)

        with urlopen(f"http://{HOST}:{web.port}/", timeout=WAIT_S) as answer:
            assert answer.status == 200
        [_, line] = web.lines
        assert "raise the limit on open files" in line


@pytest.mark.parametrize("package", ["aiohttp", "jinja2", "redis", "prometheus_client"])
@pytest.mark.slow
def test_without_its_packages_it_says_what_to_install(package: str) -> None:
    code = f"import sys; sys.modules[{package!r}] = None"
    main = f"{code}\nfrom felixresp.cli import main\nraise SystemExit(main())"
    command = [sys.executable, "-c", main, "web"]

    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert done.returncode == 1
    assert advice_for("web") in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (["redis://ops:secret@127.0.0.1"], "leave the password out of the URL"),
        (["redis://ops:secret"], "write redis://USER:PASSWORD@HOST"),
        (["http://127.0.0.1"], "redis://"),
        (["--public-url", "ops.example"], "must have the form https://HOST/PATH"),
        (["--url", "ops.example"], "must have the form https://HOST/PATH"),
        (["--listen", "ops:secret@localhost"], "--listen takes an address"),
        (["--listen", "192.0.2.1"], "cannot listen on 192.0.2.1:8379"),
    ],
)
def test_a_wrong_call_is_told(words: list[str], reason: str) -> None:
    done = fork_server.run("web", *words)

    assert done.returncode == 1
    assert reason in done.stderr
    assert "secret" not in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("flag", [None, "--url", "--listen", "--public-url"])
def test_an_empty_value_is_an_error(server: ServerProcess, flag: str | None) -> None:
    # The port is taken, so a dashboard that accepts the value ends too.
    words = [flag, ""] if flag else [""]
    done = fork_server.run("web", *words, "--port", str(server.port))

    assert done.returncode == 2
    assert f"{flag or 'server'}: it is empty" in done.stderr


def test_a_port_that_is_taken_is_told(server: ServerProcess) -> None:
    done = fork_server.run("web", "--port", str(server.port))

    assert done.returncode == 1
    place = f"{HOST}:{server.port}"
    told = f"felixresp: cannot listen on {place}: address already in use\n"
    assert done.stderr.endswith(told)

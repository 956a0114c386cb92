"""Whatever goes wrong, a tool ends with a message that has no password in it."""

from __future__ import annotations

import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path

import pytest
from redis import Redis

from felixresp.cli import main
from tests.cli.calls import Calls
from tests.support.server_process import HOST, ServerProcess
from tests.tools.queries.test_connection import answering

TOOLS = [
    "ping URL",
    "backup URL file",
    "copy URL URL/1",
    "queues URL",
    "explain jobs --url URL",
    "dead list --url URL",
]
MISTYPED = [
    "redis://:blue/garden@PLACE",
    "redis://ann:blue#garden@PLACE",
    "redis://ann:blue?garden@PLACE",
    "redis://:1/garden@PLACE",
    "redis://:1?blue=garden@PLACE",
    "redis://:1#garden@PLACE",
    "redis://:[blue]garden@PLACE",
    "redis://:blue\u2100garden@PLACE",
    "redis://:blue garden@PLACE/x",
    "redis://ann:garden",
    "redis://ann:gardenPLACE",
    "redis://PLACE:garden",
    "redis://PLACE,password=garden",
    "redis://localhost,password=garden",
    "redis://PLACE/0&password=garden",
    "redis://PLACE/garden",
    "redis://PLACE?db=garden",
    "redis:/:garden@PLACE",
    "redis//:garden@PLACE",
    "reddis://:garden@PLACE",
    "ann:garden@PLACE",
    "unix://:blue/garden@/socket",
    "unix:/:garden@/socket",
    "unix:///socket&password=garden",
]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with ServerProcess.start(tmp_path_factory.mktemp("server")) as running:
        Redis(HOST, running.port).xadd("jobs", {"a": 1})
        yield running


@pytest.fixture(autouse=True)
def _own_directory_and_signals(tmp_path: Path) -> Iterator[None]:
    numbers = signal.SIGINT, signal.SIGTERM, signal.SIGHUP
    handlers = {number: signal.getsignal(number) for number in numbers}
    with chdir(tmp_path):
        yield
    for number, handler in handlers.items():
        signal.signal(number, handler)


def words(call: str, url: str) -> list[str]:
    return [word.replace("URL", url) for word in call.split()]


def status(arguments: list[str]) -> object:
    try:
        return main(arguments)
    except SystemExit as end:
        return end.code


@pytest.mark.parametrize("call", [*TOOLS, "web URL --port 0"])
def test_a_mistyped_url_is_refused_without_its_password(
    call: str, server: ServerProcess, capsys: pytest.CaptureFixture[str]
) -> None:
    for url in MISTYPED:
        assert main(words(call, url.replace("PLACE", f"{HOST}:{server.port}"))) == 1

        said = "".join(capsys.readouterr())
        assert "the URL" in said, url
        assert "blue" not in said
        assert "garden" not in said


@pytest.mark.parametrize(
    "call",
    [
        "ping URL SECRET",
        "ping --timeout SECRET",
        "ping URL -a garden",
        "ping URL --password=garden",
        "queues URL -agarden",
        "queues --sort=SECRET",
        "dead SECRET list",
        "dead list --since SECRET",
        "dead list SECRET --url URL",
        "dead show SECRET workers 1-0 --url URL",
        "explain SECRET --url URL",
        "backup URL SECRET/0",
        "backup SECRET",
        "backup --url SECRET URL file",
        "ping --url URL SECRET",
        "help SECRET",
        "copy URL URL/1 --notes SECRET/0",
        "copy redis://:blue garden@localhost URL/garden",
        "completion SECRET",
        "web URL?password=garden",
        "web URL --url SECRET",
    ],
)
def test_a_password_in_the_wrong_argument_is_not_repeated(
    call: str, server: ServerProcess, capsys: pytest.CaptureFixture[str]
) -> None:
    secret = f"redis://ann:garden@{HOST}:{server.port}"

    assert status(words(call.replace("SECRET", secret), server.url)) in (1, 2)

    said = capsys.readouterr()
    assert said.err
    assert "garden" not in "".join(said)


def test_a_server_that_quotes_the_password_is_not_quoted(
    capsys: pytest.CaptureFixture[str],
) -> None:
    error = b"-ERR unknown command 'AUTH', with args beginning with: 'garden'\r\n"
    with answering(error + b"+PONG\r\n") as url:
        assert main(["queues", f"{url}?password=garden"]) == 1

    assert capsys.readouterr().err == f"felixresp: {url}: unknown command 'AUTH'\n"


def process(arguments: list[str], redirect: str = "") -> subprocess.Popen[str]:
    command = [sys.executable, "-m", "felixresp", *arguments]
    return subprocess.Popen(
        ["sh", "-c", f'exec "$@" {redirect}', "sh", *command],
        env=Calls("").environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


@pytest.mark.parametrize("call", ["ping URL", "queues URL", "copy URL URL/1"])
@pytest.mark.slow
def test_output_may_be_closed_or_full(call: str, server: ServerProcess) -> None:
    def end(redirect: str) -> tuple[int, str]:
        with process(words(call, server.url), redirect) as run:
            assert run.stdout is not None
            assert run.stderr is not None
            run.stdout.close()
            return run.wait(60), run.stderr.read()

    assert end("<&- >&-") == (0, "")
    assert end("") == (128 + signal.SIGPIPE, "")
    full = "felixresp: input or output failed: No space left on device\n"
    assert end(">/dev/full") == (1, full)


@pytest.mark.slow
def test_a_backup_to_a_closed_output_fails(server: ServerProcess) -> None:
    with process(["backup", server.url, "-"], ">&-") as run:
        said = run.communicate(timeout=60)[1]

    assert run.returncode == 1
    assert "standard output is closed" in said


@pytest.mark.parametrize("call", TOOLS[:4])
@pytest.mark.slow
def test_ctrl_c_ends_a_tool_that_waits(call: str) -> None:
    with socket.create_server((HOST, 0)) as silent:
        silent.settimeout(60)
        url = f"redis://{HOST}:{silent.getsockname()[1]}"
        with process(words(call, url)) as run, silent.accept()[0] as connection:
            connection.recv(100)
            os.kill(run.pid, signal.SIGINT)
            said = run.communicate(timeout=60)[1]

    assert run.returncode == -signal.SIGINT  # Or a shell's loop would go on.
    assert len(said.splitlines()) <= 1


# Like a signal that arrives just before a wait, one on another thread causes no EINTR.
SIGNAL_WITHOUT_EINTR = """
import signal, sys, threading
from felixresp.cli import main
threading.Thread(target=lambda: signal.raise_signal(int(input()))).start()
sys.exit(main())
"""


@pytest.mark.parametrize(
    ("call", "number", "status"),
    [
        ("copy URL URL/1", signal.SIGINT, -signal.SIGINT),
        ("backup URL file", signal.SIGINT, -signal.SIGINT),
        ("backup URL file", signal.SIGTERM, 1),
        ("queues URL --watch", signal.SIGINT, 0),
    ],
)
@pytest.mark.slow
def test_a_signal_just_before_a_wait_ends_the_tool(call, number, status) -> None:
    with socket.create_server((HOST, 0)) as stalling:
        stalling.settimeout(60)
        url = f"redis://{HOST}:{stalling.getsockname()[1]}"
        command = [sys.executable, "-c", SIGNAL_WITHOUT_EINTR, *words(call, url)]
        run = subprocess.Popen(
            command, env=Calls("").environment, stdin=subprocess.PIPE
        )
        try:
            with stalling.accept()[0] as connection:
                connection.settimeout(60)
                while not re.search(b"INFO|XOVERVIEW", connection.recv(1000)):
                    connection.sendall(b"-NOPERM\r\n")
                run.communicate(b"%d\n" % number, timeout=60)
        finally:
            run.kill()
            run.wait()

    assert run.returncode == status


@pytest.mark.parametrize("call", TOOLS[1:])
@pytest.mark.parametrize("answer", [b"", b"HTTP/1.1 400 Bad\r\n\r\n", b":1\r\n" * 9])
def test_a_server_of_another_kind_gets_one_line(
    call: str, answer: bytes, capsys: pytest.CaptureFixture[str]
) -> None:
    with answering(b"+PONG\r\n", answer) as url:
        assert main(words(call, url)) == 1

    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith("felixresp: ")

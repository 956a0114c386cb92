"""pytest fixtures for users' tests: a real server that is empty at the start of a test.

pytest loads this module in every run, through the entry point in setup.cfg, so slow
imports are deferred until a test requests a fixture.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import pytest

from felixresp.system.extras import install_hint
from felixresp.system.support import IS_POSIX

if TYPE_CHECKING:
    import redis

    from felixresp.tasks import App
    from felixresp.tasks.testing import InlineWorker

# Test data need not be durable, and should use little disk space.
_FLAGS = (
    "--durability=none",
    "--journal-segment-bytes=1mb",
    "--checkpoint-bytes=1mb",
)
_TIMEOUT_S = 60
_NO_LIBRARY = f"felixresp_client needs redis-py: {install_hint('tools')}"
_NO_SERVER = (
    "felixresp's server needs Linux or macOS; on Windows, run the tests in WSL, or"
    " override the fixture felixresp_server with the URL of a server for tests only"
)


@pytest.fixture(scope="session")
def felixresp_server() -> Iterator[str]:
    """Start a server for the whole test session, and give its URL.

    Use it in your own fixtures of a wider scope. It never empties the server. The
    server listens on a free port, and each pytest-xdist process has its own.

    The server needs Linux or macOS. On Windows, override this fixture with the URL of a
    server that is for tests only, since the other fixtures empty it.
    """
    if not IS_POSIX:
        pytest.fail(_NO_SERVER, pytrace=False)
    from felixresp.cli.temporary_server import temporary_server  # noqa: PLC0415

    with temporary_server(*_FLAGS) as port:
        yield f"redis://127.0.0.1:{port}"


@pytest.fixture
def felixresp_url(felixresp_server: str) -> str:
    """Give the URL of a server that is empty when the test begins.

    Settings that a test changes with ``CONFIG SET`` stay in effect for later tests.
    """
    address = urlsplit(felixresp_server)
    host_port = address.hostname, address.port
    with socket.create_connection(host_port, _TIMEOUT_S) as connection:
        connection.sendall(b"FLUSHALL\r\n")
        reply = connection.recv(1024)
    if reply != b"+OK\r\n":
        pytest.fail(f"felixresp cannot be emptied: {reply!r}", pytrace=False)
    return felixresp_server


@pytest.fixture
def felixresp_client(felixresp_url: str) -> Iterator[redis.Redis]:
    """Give a redis-py client of a server that is empty when the test begins.

    The client has ``decode_responses=True``. It needs the extra ``tools``.

    Examples:
        ```python
        def test_enqueue(felixresp_client):
            felixresp_client.xadd("mail", {"to": "ann"})
            assert felixresp_client.xlen("mail") == 1
        ```
    """
    from felixresp.system.interpreter import standard_library_first  # noqa: PLC0415

    try:
        with standard_library_first():
            import redis  # noqa: PLC0415
    except ModuleNotFoundError:
        pytest.fail(_NO_LIBRARY, pytrace=False)
    with redis.Redis.from_url(felixresp_url, decode_responses=True) as client:
        yield client


@pytest.fixture
def felixresp_worker(felixresp_url: str) -> Iterator[Callable[[App], InlineWorker]]:
    """Give a function that points an ``App`` at an empty server and returns a worker.

    Call it before the test enqueues anything. The worker is an ``InlineWorker``. After
    the test, the app gets its own URL back.

    Examples:
        ```python
        def test_add(felixresp_worker):
            worker = felixresp_worker(app)
            job = add.enqueue(2, 3)

            attempts = worker.run_until_empty()

            assert [attempt.outcome for attempt in attempts] == ["done"]
            assert job.result(timeout=0) == 5
        ```
    """
    from felixresp.system.interpreter import standard_library_first  # noqa: PLC0415

    with standard_library_first():
        from felixresp.tasks.testing import InlineWorker  # noqa: PLC0415

    def connect(app: App) -> InlineWorker:
        undo.callback(setattr, app, "url", app.url)
        app.url = felixresp_url
        return InlineWorker(app)

    with ExitStack() as undo:
        yield connect

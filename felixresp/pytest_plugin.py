"""pytest fixtures for users' tests: a real server that is empty at the start of a test.

pytest loads this module in every run, through the entry point in setup.cfg, so slow
imports are deferred until a test requests a fixture.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import pytest

from felixresp.client.errors import FatalError, ReplyError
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
_teardowns: dict[object, ExitStack] = {}  # By running test.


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
def felixresp_url(felixresp_server: str, request: pytest.FixtureRequest) -> str:
    """Give the URL of a server that is empty when the test begins.

    Settings that a test changes with ``CONFIG SET`` stay in effect for later tests.
    Those from ``felixresp_settings`` do not.
    """
    _teardown(request)  # It then runs after all fixtures that use the server.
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


@pytest.fixture
def felixresp_clock(felixresp_url: str, request: pytest.FixtureRequest) -> Clock:
    """Give the clock of the test server, which ``advance`` moves ahead.

    After the test, the fixture empties the server and returns it to the real time. The
    clock of the test's own process does not move.

    Examples:
        ```python
        def test_a_lock_expires(felixresp_client, felixresp_clock):
            felixresp_client.set("lock", "alice", ex=60)
            felixresp_clock.advance(61)
            assert felixresp_client.get("lock") is None
        ```
    """
    teardown = _teardown(request)
    server = _Connection(felixresp_url, teardown)
    server.send(("DEBUG", "ADVANCE", 0))  # Only a server that accepts this is emptied.
    # In a transaction, because a worker that is left running creates its stream again.
    reset = ("MULTI",), ("FLUSHALL",), ("DEBUG", "ADVANCE", "RESET"), ("EXEC",)
    teardown.callback(server.send, *reset)
    return Clock(server)


@pytest.fixture
def felixresp_settings(
    felixresp_url: str, request: pytest.FixtureRequest
) -> Callable[..., None]:
    """Give a function that changes settings of the server for one test.

    Its keywords are the names of ``CONFIG SET``, with underscores for hyphens. ``True``
    and ``False`` stand for ``yes`` and ``no``. If the server refuses one, the test
    fails. After the test, the settings get their earlier values back.

    Examples:
        ```python
        def test_two_attempts(felixresp_client, felixresp_settings):
            felixresp_settings(group_max_attempts=2)
            assert felixresp_client.config_get("group-max-attempts") == {
                "group-max-attempts": "2"
            }
        ```
    """
    teardown = _teardown(request)
    server = _Connection(felixresp_url, teardown)

    def change(**settings: object) -> None:
        texts = {name.replace("_", "-"): _text(one) for name, one in settings.items()}
        if texts:
            earlier = server.send(("CONFIG", "GET", *texts))
            words = [word for pair in texts.items() for word in pair]
            server.send(("CONFIG", "SET", *words))
            teardown.callback(server.send, ("CONFIG", "SET", *earlier))

    return change


class Clock:
    """Moves the test server's clock. The fixture ``felixresp_clock`` creates it."""

    def __init__(self, server: _Connection) -> None:
        self._server = server

    def advance(self, seconds: float | timedelta) -> None:
        """Move the server's clock ahead, in one step.

        When this returns, the claims, backoffs, delays and keys that were due have
        expired, and blocked calls have timed out.

        Args:
            seconds: How far, in seconds or as a ``timedelta``. It is rounded to
                milliseconds.

        Raises:
            ValueError: The time is negative.
        """
        if isinstance(seconds, timedelta):
            seconds = seconds.total_seconds()
        if seconds < 0:
            msg = f"the clock cannot go back: {seconds} s is negative"
            raise ValueError(msg)
        self._server.send(("DEBUG", "ADVANCE", round(seconds * 1000)))


class _Connection:
    """Lasts until the teardown, so that a password that the test sets does not lock it
    out. It needs no redis-py."""

    def __init__(self, url: str, teardown: ExitStack) -> None:
        from felixresp.system.interpreter import standard_library_first  # noqa: PLC0415

        with standard_library_first():
            from felixresp.tools.queries.connection import Client  # noqa: PLC0415

        self._client = Client(url)
        teardown.callback(self._client.close)

    def send(self, *commands: tuple[bytes | str | int, ...]) -> Any:
        """Return the last reply. An error reply fails the test."""
        with suppress(FatalError):  # If the server has closed it, it now reconnects.
            self._client.ask_all([("PING",)])
        replies = self._client.ask_all(commands)
        for reply in replies:
            if isinstance(reply, ReplyError):
                pytest.fail(f"felixresp refuses: {reply}", pytrace=False)
        return replies[-1]


def _teardown(request: pytest.FixtureRequest) -> ExitStack:
    """The test's undo steps. They run with the first fixture that asks for them."""
    test = request.node
    if test not in _teardowns:
        _teardowns[test] = ExitStack()
        request.addfinalizer(lambda: _teardowns.pop(test).close())
    return _teardowns[test]


def _text(value: object) -> str | bytes:
    if isinstance(value, bool):
        return "yes" if value else "no"
    return value if isinstance(value, bytes) else str(value)

"""pytest fixtures for users' tests: a real server that is empty at the start of a test.

pytest loads this module in every run, through the entry point in setup.cfg, so slow
imports are deferred until a test requests a fixture.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import pytest

from felixresp.system.extras import install_hint
from felixresp.system.support import IS_POSIX

if TYPE_CHECKING:
    import redis

    from felixresp.tasks import App
    from felixresp.tasks.testing import InlineWorker
    from felixresp.testing.control import Control

_TIMEOUT_S = 60
_NO_SERVER = (
    "felixresp's server needs Linux or macOS; on Windows, run the tests in WSL, or"
    " override the fixture felixresp_server with the URL of a server for tests only"
)
_NO_RESTART = (
    "felixresp_restart cannot restart a server that it has not started: let"
    " felixresp_server give the url of a felixresp.testing.Server"
)
_LOADED_LATE = (
    "felixresp_env needs the plugin before any conftest.py: add"
    " -p felixresp.pytest_plugin to addopts"
)
_TWO_SERVERS = (
    "felixresp_env has given the application another server than your felixresp_server:"
    " remove that fixture, and call felixresp_settings in an autouse fixture instead"
)
_BESIDE_TEST_COMMAND = (
    "felixresp: the fixtures' server is not the one that felixresp test has put into"
    " REDIS_URL, so they miss an application that reads this variable: run pytest"
    " alone, with felixresp_env = REDIS_URL in its settings"
)
# The fixtures have started a server under felixresp test, in any process of the run.
_HAS_SECOND_SERVER = pytest.StashKey[bool]()
_teardowns: dict[object, ExitStack] = {}  # The undo steps of each running test.
# The URL of the server that felixresp_env has started, by pytest run.
_early_urls: dict[pytest.Config, str] = {}


def pytest_addoption(parser: pytest.Parser) -> None:
    text = "environment variables that get the test server's URL before any import"
    parser.addini("felixresp_env", text, type="args")


# As a wrapper it runs before pytest-django imports the settings in this hook.
@pytest.hookimpl(hookwrapper=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> Iterator[None]:
    if names := early_config.getini("felixresp_env"):
        _start_early(early_config, names)
    yield


def _start_early(config: pytest.Config, names: list[str]) -> None:
    from felixresp.testing import Server, ServerError  # noqa: PLC0415

    try:
        server = Server()
    except ServerError as error:
        msg = f"felixresp_env: {error}"
        raise pytest.UsageError(msg) from None
    config.add_cleanup(server.close)

    _early_urls[config] = server.url
    config.add_cleanup(partial(_early_urls.__delitem__, config))

    patch = pytest.MonkeyPatch()
    config.add_cleanup(patch.undo)
    for name in names:
        patch.setenv(name, server.url)


def pytest_configure(config: pytest.Config) -> None:
    _check_variables(config)


def pytest_collection_modifyitems(config: pytest.Config) -> None:
    _check_variables(config)  # The test modules have imported the application by now.


def _check_variables(config: pytest.Config) -> None:
    """Stop a run whose application may have a real server, despite felixresp_env."""
    for name in config.getini("felixresp_env"):
        if config not in _early_urls:
            raise pytest.UsageError(_LOADED_LATE)
        if not _has_early_server(config, os.environ.get(name, "")):
            msg = (
                f"felixresp_env has set {name}, but a conftest.py, a plugin or a .env"
                " file has changed it: set it in only one place"
            )
            raise pytest.UsageError(msg)


def _has_early_server(config: pytest.Config, url: str) -> bool:
    """Whether the URL names the server that felixresp_env has started. The scheme and
    the database may differ."""
    return urlsplit(_early_urls[config]).netloc in url.replace("localhost", "127.0.0.1")


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Pass a pytest-xdist worker's note of a second server to the main process, which
    prints the summary."""
    if getattr(node, "workeroutput", {}).get("felixresp_has_second_server"):
        node.config.stash[_HAS_SECOND_SERVER] = True


def pytest_terminal_summary(terminalreporter: Any, config: pytest.Config) -> None:
    # A Python warning would fail a run under -W error.
    if config.stash.get(_HAS_SECOND_SERVER, False):
        terminalreporter.write_line(_BESIDE_TEST_COMMAND, yellow=True)


def _note_second_server(config: pytest.Config) -> None:
    config.stash[_HAS_SECOND_SERVER] = True
    if hasattr(config, "workeroutput"):  # pytest-xdist sends it to the main process.
        config.workeroutput["felixresp_has_second_server"] = True


@pytest.fixture(scope="session")
def felixresp_server(pytestconfig: pytest.Config) -> Iterator[str]:
    """Start a server for the whole test session, and give its URL.

    Use it in your own fixtures of a wider scope. It never empties the server. The
    server listens on a free port, and each pytest-xdist process has its own. With
    ``felixresp_env`` in pytest's settings, it is the server in those variables.

    The server needs Linux or macOS. On Windows, override this fixture with the URL of a
    server that is for tests only, since the other fixtures empty it.
    """
    if not IS_POSIX:
        pytest.fail(_NO_SERVER, pytrace=False)
    if pytestconfig in _early_urls:
        yield _early_urls[pytestconfig]
        return

    from felixresp.testing import Server  # noqa: PLC0415

    if os.environ.get("FELIXRESP_TEST"):
        _note_second_server(pytestconfig)
    with Server() as server:
        yield server.url


@pytest.fixture
def felixresp_url(felixresp_server: str, request: pytest.FixtureRequest) -> str:
    """Give the URL of a server that is empty when the test begins.

    Settings that a test changes with ``CONFIG SET`` stay in effect for later tests.
    Those from ``felixresp_settings`` do not.
    """
    # Register the teardown first, so that it runs after all fixtures that use the
    # server.
    _teardown(request)
    config = request.config
    if config in _early_urls and not _has_early_server(config, felixresp_server):
        pytest.fail(_TWO_SERVERS, pytrace=False)

    address = urlsplit(felixresp_server)
    if address.password and _is_temporary(felixresp_server):
        with ExitStack() as stack, _failing_the_test():
            _control(felixresp_server, stack).send(("FLUSHALL",))
        return felixresp_server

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
        reason = f"felixresp_client needs redis-py: {install_hint('tools')}"
        pytest.fail(reason, pytrace=False)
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
    control = _control(felixresp_url, teardown)
    with _failing_the_test():
        control.require_test_server()  # No other server is emptied.
    teardown.callback(control.reset)
    return Clock(control)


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
    control = _control(felixresp_url, teardown)

    def change(**settings: object) -> None:
        texts = {name.replace("_", "-"): _text(one) for name, one in settings.items()}
        if texts:
            words = [word for pair in texts.items() for word in pair]
            with _failing_the_test():
                earlier = control.send(("CONFIG", "GET", *texts))
                control.send(("CONFIG", "SET", *words))
            teardown.callback(control.send, ("CONFIG", "SET", *earlier))

    return change


@pytest.fixture
def felixresp_restart(felixresp_url: str) -> Callable[[], None]:
    """Give a function that crashes the test server, and starts it again.

    It is the server's ``Server.restart``. If you override ``felixresp_server``, give
    the ``url`` of a ``Server``.

    Examples:
        ```python
        def test_a_job_survives_a_crash(felixresp_client, felixresp_restart):
            felixresp_client.xadd("mail", {"to": "ann"})
            felixresp_restart()
            assert felixresp_client.xlen("mail") == 1
        ```
    """
    from felixresp.testing.server import running  # noqa: PLC0415

    if felixresp_url not in running:
        pytest.fail(_NO_RESTART, pytrace=False)
    return running[felixresp_url].restart


class Clock:
    """Moves the test server's clock. The fixture ``felixresp_clock`` creates it."""

    def __init__(self, control: Control) -> None:
        self._control = control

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
        with _failing_the_test():
            self._control.advance(seconds)


def _is_temporary(url: str) -> bool:
    """Whether the URL is that of a ``felixresp.testing.Server``. Only then is its
    password used, so that a password protects any other server from FLUSHALL."""
    from felixresp.testing.server import running  # noqa: PLC0415

    return urlsplit(url)._replace(path="", query="").geturl() in running


def _control(url: str, teardown: ExitStack) -> Control:
    """Open a control connection, which needs no redis-py. It lasts until the teardown,
    so that a password that the test sets does not lock it out."""
    from felixresp.testing.control import control_of  # noqa: PLC0415

    return teardown.enter_context(control_of(url))


@contextmanager
def _failing_the_test() -> Iterator[None]:
    """Report the server's refusal without a traceback."""
    from felixresp.testing import ServerError  # noqa: PLC0415

    try:
        yield
    except ServerError as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None


def _teardown(request: pytest.FixtureRequest) -> ExitStack:
    """The test's undo steps. They run in the teardown of the first fixture that has
    asked for them."""
    test = request.node
    if test not in _teardowns:
        _teardowns[test] = ExitStack()
        request.addfinalizer(lambda: _teardowns.pop(test).close())
    return _teardowns[test]


def _text(value: object) -> str | bytes:
    if isinstance(value, bool):
        return "yes" if value else "no"
    return value if isinstance(value, bytes) else str(value)

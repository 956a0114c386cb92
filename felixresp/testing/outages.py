"""Stage an outage: a test server drops its clients, and turns new ones away."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta

from felixresp.testing.control import Control, ServerError, control_of


class Outage:
    """An outage that is going on, as ``with outage(url) as down`` gives it."""

    def __init__(self, control: Control) -> None:
        self._control = control

    def advance(self, seconds: float | timedelta) -> None:
        """Move the server's clock ahead, as ``Server.advance`` does.

        Use it under ``felixresp test``, where the test has only the server's URL.

        Args:
            seconds: How far, in seconds or as a ``timedelta``.
        """
        self._control.advance(seconds)


@contextmanager
def outage(url: str) -> Iterator[Outage]:
    """Close a test server's connections, and refuse new ones until the block ends.

    The clients of all processes are affected. A new connection is closed at once, with
    the error ``max number of clients reached``, so redis-py raises ``ConnectionError``.

    The server keeps its data, and its claims, delays and keys go on expiring.
    ``Server.advance``, ``felixresp_clock`` and ``felixresp_settings`` still work.

    Args:
        url: The URL of a server that accepts ``DEBUG ADVANCE``, as those of ``Server``,
            the pytest fixtures and ``felixresp test`` do.

    Returns:
        A context manager, which gives an ``Outage``.

    Raises:
        ServerError: The server refuses ``DEBUG ADVANCE``, as Redis and each server that
            is not started with ``--durability none`` do. Nothing was changed.

    Examples:
        ```python
        import pytest
        import redis

        from felixresp.testing import outage


        def test_an_outage(felixresp_url, felixresp_client):
            with outage(felixresp_url), pytest.raises(redis.ConnectionError):
                felixresp_client.ping()
            assert felixresp_client.ping()
        ```
    """
    with control_of(url) as control:
        try:
            control.require_test_server()
        except ServerError as error:
            msg = f"an outage needs a server for tests, and its admin user: {error}"
            raise ServerError(msg) from None

        earlier = control.send(("CONFIG", "GET", "maxclients"))
        # Leave room only for the control connection. Do so before the kill, or clients
        # could reconnect.
        control.send(("CONFIG", "SET", "maxclients", 1))
        control.outages += 1
        try:
            control.send(("CLIENT", "KILL", "SKIPME", "yes"))
            yield Outage(control)
        finally:
            control.outages -= 1
            control.send(("CONFIG", "SET", *earlier))

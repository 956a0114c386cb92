"""Old figures never look new."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from redis import Redis
from redis.exceptions import TryAgainError

from felixresp.tools.web.backend import Backend
from tests.support.server_process import HOST, ServerProcess
from tests.tools.web.reader import Reader


@pytest.mark.slow
def test_the_last_figures_stay_and_say_how_old_they_are(tmp_path: Path) -> None:
    with ServerProcess.start(tmp_path) as server, Reader(server.url) as reader:
        with Redis(HOST, server.port) as redis:
            redis.xadd("mail", {"to": "alice"})
        assert "unreachable since" not in visible(reader.get("/").html)
        server.terminate()

        found = reader.get("/")

        assert found.status == 503
        assert f"{HOST}:{server.port} unreachable since" in found.text
        assert "mail" in found.links
        assert 'http-equiv="refresh"' in found.html
        assert "mail" not in reader.get("/?q=mail").links
        assert "is unreachable" in reader.sign_in("ops", "x").text
        with ServerProcess.start(tmp_path, port=server.port):
            assert reader.get("/").status == 200


def test_a_shard_that_is_down_makes_the_pages_stale(
    reader: Reader, redis: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def down(commands: list[object], _client: object) -> list[object]:
        return [TryAgainError("shard 1 is down")] * len(commands)

    redis.xgroup_create("mail", "senders", 0, mkstream=True)
    paths = "/", "/queue?key=mail", "/dead?key=mail"
    assert [reader.get(path).status for path in paths] == [200] * 3
    monkeypatch.setattr("felixresp.tools.web.backend._pipelined", down)

    for found in map(reader.get, paths):
        assert (found.status, "mail" in found.text) == (503, True)


@pytest.mark.slow
def test_an_answer_may_take_longer_than_redis_py_waits_by_itself(
    tmp_path: Path,
) -> None:
    """As that to a redrive of a million dead letters."""

    async def ask(server: Backend) -> object:
        try:
            words = "XREAD", "BLOCK", 5500, "STREAMS", "mail", "$"
            return await server.ask(*words, timeout_s=60)
        finally:
            await server.close()

    with ServerProcess.start(tmp_path) as running:
        assert asyncio.run(ask(Backend(running.url))) is None


def visible(html: str) -> str:
    """Without what waits for the script."""
    return html.replace("Server unreachable since", "") if "hidden" in html else html


def test_a_server_without_these_commands_is_told(tmp_path: Path) -> None:
    with ServerProcess.start_redis(tmp_path) as server, Reader(server.url) as reader:
        found = reader.get("/")

        assert found.status == 502
        assert "The server is not felixresp, or is too old" in found.text

"""When the routers of a node that stops begin to hold pops."""

import asyncio
from unittest.mock import Mock

import pytest

from felixresp.config import Settings
from felixresp.shards import supervisor
from tests.shards.test_placement import A, survey


@pytest.mark.parametrize(
    ("dead", "holds"), [("bc", True), ("c", False)], ids=["alone", "hands over"]
)
def test_only_a_node_without_a_successor_holds_pops_at_once(dead, holds, monkeypatch):
    async def stop():
        node = supervisor.Supervisor(Settings(), None, [], A, survey("a", dead=dead))
        router = node._children["router", 0] = Mock(ready=True)
        node._stop("SIGTERM")
        return router.hold_pops.called

    monkeypatch.setattr(supervisor, "set_unready", lambda _: None)
    monkeypatch.setattr(supervisor, "seconds", lambda: 0.0)

    assert asyncio.run(stop()) == holds

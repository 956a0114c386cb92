"""The tools name the group for which ``MAXLEN ~`` keeps more entries."""

from __future__ import annotations

import pytest

from tests.tools.overview.test_lost_and_refused import crowd_out, overviews
from tests.tools.overview.test_one_diagnosis import (
    Stage,
    details,
    server,  # noqa: F401 (a fixture)
)

pytestmark = pytest.mark.slow
NOTE = "200 entries beyond MAXLEN must stay until this group has finished"
DESTROY = "XGROUP DESTROY s pod-old"


def held_stream(tools):
    stage = Stage(tools, jobs=0, group="pod-old")
    for _ in range(1200):
        tools.ask("XADD s MAXLEN ~ 1000 * k v")
    return stage


@pytest.mark.parametrize("has_worker", [False, True])
def test_only_a_group_without_a_worker_may_be_destroyed(tools, has_worker):
    stage = held_stream(tools)
    if has_worker:
        stage.poll()

    for text in tools.call("queues"), *details(tools):
        assert "pod-old" in text
        assert NOTE in text
        assert "RETENTION ACKED" in text.partition("XGROUP DESTROY")[0]
        assert (DESTROY in text.replace("'", "")) is not has_worker


def test_busier_queues_do_not_hide_the_group(tools):
    held_stream(tools).poll()
    crowd_out(tools)

    listing, report, page = overviews(tools)

    assert all(NOTE in text for text in (listing, report, page))
    assert "s pod-old" in listing
    assert "s pod-old" in report


def test_another_groups_trouble_does_not_hide_the_group(tools):
    held_stream(tools)
    tools.ask("XGROUP CREATE s failing $")
    tools.ask("XADD s 9999999999999-0 k v")
    tools.ask("XPOLL s failing w")
    tools.ask("XNACK s failing FATAL IDS 1 9999999999999-0")

    text = tools.call("queues", 3)

    assert "s pod-old: 201 entries beyond MAXLEN" in text
    assert DESTROY in text

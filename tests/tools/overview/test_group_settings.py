"""``explain`` and the queue's page show every setting that a group has of its own."""

from __future__ import annotations

import pytest

from tests.support.replies import as_dict
from tests.tools.overview.test_one_diagnosis import Stage

pytestmark = pytest.mark.slow


def shown(tools):
    return tools.call("explain s"), tools.page("/queue?key=s").text


def test_only_settings_that_were_set_are_listed_by_name(tools):
    Stage(tools, "overdue-ms 1234567 lapse-backoff 'fixed 77' key-field k")
    tools.ask("XGROUP PAUSEKEY s g a")

    for text in shown(tools):
        assert "overdue-ms 1234567" in text
        assert "lapse-backoff fixed 77" in text
        assert "Key field k" in text
        for name in ("key-field", "key-rules", "claims-follow"):
            assert name not in text


def test_no_setting_of_the_server_is_left_out(tools):
    """Each is set to its default, so only the fact that it was set can show it."""
    Stage(tools, jobs=0)
    settings = as_dict(tools.ask("XGROUP CONFIG GET s g"))
    for name, value in settings.items():
        tools.redis.execute_command("XGROUP", "CONFIG", "SET", "s", "g", name, value)
    in_words = {
        b"visibility-timeout-ms": "Visibility timeout 30 s",
        b"max-attempts": "Max attempts 5",
        b"backoff": "Backoff none",
        b"max-in-flight": "Max in flight 10,000",
        b"max-dead-letters": "Max dead letters 100,000",
        b"dead-letters-full": "When the DLQ is full block",
    }

    explained, page = shown(tools)

    assert len(settings) > 25
    for name, value in settings.items():
        by_name = f" {name.decode()} {value.decode() or 'none'}"
        assert by_name in explained
        assert in_words.get(name, by_name) in page


def test_a_setting_of_some_partitions_is_not_shown_as_the_queues(tools):
    for number, timeout in enumerate(("overdue-ms 7", "overdue-ms 7", "")):
        Stage(tools, f"claims-follow connection {timeout}", key=f"s:{{{number}}}")

    for text in shown(tools):
        assert "overdue-ms 7 in 2 partitions" in text
        assert "claims-follow connection in" not in text
        assert "claims-follow connection" in text


def test_a_limit_that_mode_redis_lifts_is_called_ignored(tools):
    Stage(tools, "max-in-flight 5 mode redis")

    for text in shown(tools):
        assert "max-in-flight ignored in mode redis" in text


@pytest.mark.parametrize(
    ("setting", "on_page", "explained"),
    [
        ("backoff 'fixed 500'", "Backoff 500 ms", "backoff fixed 500"),
        ("visibility-timeout-ms 800", "Visibility timeout 800 ms", "timeout-ms 800"),
        ("visibility-timeout-ms 1900", "Visibility timeout 1,900 ms", "ms 1900"),
        (
            "backoff 'linear 1500 90000'",
            "Backoff 1,500 ms more each time, at most 90 s",
            "backoff linear 1500 90000",
        ),
        (
            "backoff 'exponential 250 2 3661000 0.25'",
            "Backoff 250 ms, doubled, at most 3,661 s, with a jitter of 25%",
            "backoff exponential 250 2 3661000 0.25",
        ),
        ("max-in-flight 2147483647", "Max in flight no limit", "2147483647 (no limit)"),
        ("max-dead-letters 12345678", "Max dead letters 12,345,678", "ers 12345678"),
        ("rate '12345678 1000'", "Rate 12,345,678 per 1 s", "Rate 12,345,678 per 1 s"),
        ("max-age-ms 0", "max-age-ms 0 (no limit)", "max-age-ms 0 (no limit)"),
        ("overdue-ms 0", "overdue-ms 0 (off)", "overdue-ms 0 (off)"),
    ],
)
def test_a_setting_is_shown_exactly(tools, setting, on_page, explained):
    Stage(tools, setting, jobs=0)

    by_explain, page = shown(tools)

    assert f"{on_page} " in page
    assert explained in by_explain


@pytest.mark.parametrize(("limit", "told"), [(0, ""), (7, ", but at most 7")])
def test_in_a_task_queue_each_task_decides_on_retries(tools, limit, told):
    tools.ask(
        "XGROUP CREATE s workers 0 MKSTREAM",
        "XCFGSET s DUE-FIELD run_after UNIQUE-FIELD unique",
        f"XGROUP CONFIG SET s workers max-attempts {limit}",
    )

    for text in shown(tools):
        assert f"Max attempts each task decides{told} Backoff each task decides" in text
        assert "max-attempts" not in text

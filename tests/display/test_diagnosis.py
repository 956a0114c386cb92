"""What people read: figures, and what is wrong as a sentence."""

from __future__ import annotations

import pytest

from felixresp.client.overview import Group, Overview, Stream
from felixresp.display.diagnosis import LOOKS, findings, headline, look, paces, sentence
from felixresp.display.formatting import age, counted, moment, number, rate

NOW = 1_797_908_000_000  # It is 02:53:20 there.
MINUTE = 60_000


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        (number(0), "0"),
        (number(48_210), "48,210"),
        (number(9_999_999), "9,999,999"),
        (number(12_345_678), "12.3 M"),
        (counted(1, "entry", "entries"), "1 entry"),
        (counted(2, "queue"), "2 queues"),
        (rate(0), "0"),
        (rate(0.02), "<1"),
        (rate(41.7), "42"),
        (age(0), "0 s"),
        (age(-5), "0 s"),
        (age(14 * MINUTE + 22_999), "14 min 22 s"),
        (age(42 * MINUTE), "42 min"),
        (age(26 * 60 * MINUTE + 59_000), "1 d 2 h"),
        (age(14 * MINUTE + 22_999, 1), "14 min"),
        (moment(NOW, NOW), "02:53:20"),
        (moment(NOW - 3 * 60 * MINUTE, NOW), "2026-12-21 23:53:20"),
        (moment(2**63, NOW), "9999-12-31 23:59:59"),
    ],
)
def test_figures(written: str, expected: str) -> None:
    assert written == expected


SENTENCES = {
    "full": "100,000 dead letters, the most it may hold. It hands out nothing until"
    " some are gone. 18,442 wait.",
    "stuck": "Very many entries are finished after one that is not. Until it is, no new"
    " ones are handed out. 18,442 wait.",
    "unread": "18,442 wait, and nobody has asked for any since 02:31:20.",
    "behind": "42 a second come in, 17 get done. 18,442 wait.",
    "cap": "Workers hold 9,990 entries and 10 are delayed, the most there may be. The"
    " oldest since 02:12:20.",
    "dying": "298 in the last hour.",
    "paused": "18,442 wait, the oldest for 41 min.",
    "runs": "18,442 wait, 9,990 in work.",
    "idle": "18,442 wait, 9,990 in work.",
}


@pytest.mark.parametrize("state", LOOKS)
def test_each_state_says_what_is_wrong(state: str) -> None:
    group = Group(
        state=state,
        waiting=18_442,
        in_work=9_990,
        delayed=10,
        oldest=41 * MINUTE,
        finished_rate=17.2,
        dead_letters=100_000,
        dead_hour=298,
        last_poll=NOW - 22 * MINUTE,
    )

    assert sentence(Stream(added_rate=41.8), group, NOW) == SENTENCES[state]


def test_a_reason_is_told_with_new_dead_letters() -> None:
    told = sentence(Stream(), Group(state="dying", dead_hour=2), NOW, "no disk")

    assert told == "2 in the last hour. Most often: “no disk”."


def test_a_state_of_a_later_server_needs_a_look() -> None:
    group = Group(state="upside-down", waiting=1)

    (found,) = findings(Overview(worst=[Stream(groups=[group])]))

    assert found.look == look("upside-down")
    assert found.look.word == "Upside-down"
    assert found.sentence == "1 waits, 0 in work."


def test_a_pause_needs_a_look_if_entries_wait() -> None:
    rows = [
        Stream(groups=[Group(state="paused", waiting=waiting)]) for waiting in (3, 0)
    ]

    found = findings(
        Overview(worst=[*rows, Stream(), Stream(groups=[Group(state="runs")])])
    )

    assert [one.stream for one in found] == rows[:1]


@pytest.mark.parametrize(
    ("added", "finished", "told"),
    [
        (42.0, 0.0, "42 a second come in, 0 get done"),
        (0.5, 0.1, "30 a minute come in, 6 get done"),
        (1 / 60, 0.0, "1 a minute comes in, 0 get done"),
        (1 / 7200, 0.0, "<1 an hour come in, 0 get done"),
    ],
)
def test_slow_queues_are_told_by_the_minute(
    added: float, finished: float, told: str
) -> None:
    assert paces(added, finished) == told


@pytest.mark.parametrize(
    ("streams", "to_look_at", "told"),
    [
        (0, 0, "No queues yet"),
        (1, 0, "The only queue is well"),
        (10_214, 0, "All 10,214 queues are well"),
        (10_214, 5, "5 of 10,214 queues need a look"),
        (1, 1, "The only queue needs a look"),
        (3, 1, "1 of 3 queues needs a look"),
    ],
)
def test_the_headline(streams: int, to_look_at: int, told: str) -> None:
    overview = Overview(streams=streams, states={"look": to_look_at})

    assert headline(overview) == told

"""A broken promise is noticed, and nothing else."""

from __future__ import annotations

from dataclasses import replace

from tests.crash.history import Ack, Event, Final, History, Poll, violations

FINAL = Final(
    entries={b"1-0": b"a", b"2-0": b"b"},
    last_id=b"2-0",
    last_delivered_id=b"2-0",
    lag=0,
    pending=0,
    returned=(),
)


def good() -> History:
    return History(
        sent={b"a", b"b"},
        added={b"1-0": b"a"},  # the answer for b was lost
        polls=[Poll(10, 11, (b"1-0", b"2-0"))],
        acks=[Ack(b"1-0", 20, 1), Ack(b"2-0", 20, None)],
    )


def broken(
    history: History, final: Final = FINAL, *events: Event, visibility_ms: int = 0
) -> list[str]:
    return list(violations(history, final, events, visibility_ms))


def test_lost_answers_break_no_promise() -> None:
    assert broken(good()) == []


def test_a_lost_entry_is_noticed() -> None:
    gone = replace(FINAL, entries={b"2-0": b"b"})

    assert broken(good(), gone) == ["1-0: its XADD was answered and it is gone"]


def test_an_entry_that_nobody_sent_or_that_is_there_twice_is_noticed() -> None:
    copied = replace(FINAL, entries={b"1-0": b"a", b"2-0": b"a", b"3-0": b"x"})
    history = good()
    history.acks.append(Ack(b"3-0", 20, 1))

    assert broken(history, copied) == [
        "a is there 2 times",
        "x is there and nobody sent it",
    ]


def test_an_entry_handed_out_after_its_ack_is_noticed() -> None:
    history = good()
    history.polls.append(Poll(19, 22, (b"1-0",)))  # asked before the answer: no promise
    assert broken(history) == []

    history.polls.append(Poll(21, 22, (b"1-0",)))

    assert broken(history) == ["1-0 was handed out after its ack was answered"]


def test_an_entry_handed_out_while_it_is_claimed_is_noticed() -> None:
    history = good()
    history.polls.append(Poll(14, 15, (b"2-0",)))
    stop = Event("stop", 12, 13, claims_stand=True)
    crash = replace(stop, claims_stand=False)
    message = "2-0 was handed out again within 0.0 ms, while it was claimed"

    assert broken(history, FINAL, stop, visibility_ms=2) == [message]
    assert broken(history, FINAL, crash, visibility_ms=2) == []
    assert broken(history, FINAL, stop, visibility_ms=0) == []  # Its time was over.


def test_replies_may_arrive_in_another_order_than_their_polls_ran() -> None:
    history, ms = good(), 10**6
    history.acks[1] = Ack(b"2-0", 20 * ms, 1)
    history.polls[:] = Poll(5 * ms, 6 * ms, (b"2-0",)), Poll(0, 7 * ms, (b"2-0",))

    assert broken(history, visibility_ms=4) == []  # The second ran first, and expired.
    assert broken(history, visibility_ms=8) != []
    crash = Event("kill", 2 * ms, 3 * ms, claims_stand=False)
    assert broken(history, FINAL, crash, visibility_ms=8) == []


def test_a_claim_may_lack_a_part_of_its_first_millisecond() -> None:
    history = good()
    history.acks[1] = Ack(b"2-0", 20_000_000, 1)
    history.polls.append(Poll(9_000_000, 9_400_000, (b"2-0",)))

    assert broken(history, visibility_ms=10) == []
    assert broken(history, visibility_ms=11) == [
        "2-0 was handed out again within 9.4 ms, while it was claimed"
    ]


def test_an_entry_that_was_sent_again_may_be_there_twice() -> None:
    copied = replace(FINAL, entries={**FINAL.entries, b"3-0": b"b"})
    history = good()
    history.acks.append(Ack(b"3-0", 20, 1))
    assert broken(history, copied) == ["b is there 2 times"]

    history.sent_again.add(b"b")

    assert broken(history, copied) == []


def test_two_successful_acks_are_noticed() -> None:
    history = good()
    history.acks.append(Ack(b"1-0", 30, 1))

    assert broken(history) == ["1-0 was acked 2 times, each answered with 1"]


def test_an_entry_finished_without_an_ack_is_noticed() -> None:
    history = good()
    history.acks.pop()

    assert broken(history) == ["2-0 is finished and nobody ever acked it"]


def test_a_group_that_is_not_at_the_end_is_noticed() -> None:
    behind = replace(
        FINAL, last_delivered_id=b"1-0", lag=1, pending=1, returned=(b"2-0",)
    )

    assert broken(good(), behind) == [
        "1 entries are still pending",
        "the group stands at 1-0, the stream ends at 2-0",
        "the lag is 1",
        "2-0 came again after the last restart",
    ]

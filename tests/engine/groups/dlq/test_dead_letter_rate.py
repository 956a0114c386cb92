"""How many dead letters died within the last hour, beside a plain list of them."""

from __future__ import annotations

from random import Random

from felixresp.engine.groups.dlq.dead_letter_rate import NO_RATE, DeadLetterRate
from tests.scenarios.world import World

MINUTE_MS = 60_000


def test_the_last_hour_is_counted_whatever_comes_and_goes() -> None:
    random, deaths = Random(3), DeadLetterRate()
    listed: list[int] = []
    now_ms = 10**12
    for _ in range(3000):
        now_ms += random.randrange(2 * MINUTE_MS)
        died = [now_ms] * random.randrange(4)
        deaths.add(died)
        listed += died
        gone = [listed.pop(random.randrange(len(listed))) for _ in listed[::50]]
        deaths.remove(gone)

        oldest = now_ms // MINUTE_MS - 60
        recent = [at for at in listed if at // MINUTE_MS > oldest]
        assert deaths.within_hour(now_ms) == len(recent)
        first = min(recent, default=0) // MINUTE_MS * MINUTE_MS
        assert deaths.began_ms(now_ms) == first


def test_old_letters_take_no_memory() -> None:
    deaths = DeadLetterRate()
    deaths.add(range(0, 1000 * MINUTE_MS, MINUTE_MS))

    assert len(deaths._minutes) <= 120
    assert deaths.within_hour(999 * MINUTE_MS) == 60


def test_deaths_of_a_clock_that_was_far_ahead_are_not_of_this_hour() -> None:
    deaths, now_ms = DeadLetterRate(), 10**12
    deaths.add([now_ms, now_ms + 5 * MINUTE_MS, now_ms + 86_400_000, 2**62])

    assert deaths.within_hour(now_ms) == 2
    assert deaths.began_ms(now_ms) == now_ms // MINUTE_MS * MINUTE_MS


def test_groups_without_dead_letters_share_one() -> None:
    world = World(entries=1, group_max_attempts=1)

    assert world.group.dead_letters.rate is NO_RATE

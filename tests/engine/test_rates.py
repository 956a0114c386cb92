"""What happened in each minute, beside a plain list of all of it."""

from __future__ import annotations

from random import Random

from felixresp.config import Settings
from felixresp.engine.groups.stats.rate_sampler import RateSampler
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.rates import MINUTE_MS, MINUTES, Rates
from felixresp.engine.streams.stream import Stream


def test_an_hour_is_remembered_minute_by_minute() -> None:
    random, rates = Random(5), Rates()
    happened: dict[int, list[int]] = {number: [0] * MINUTES for number in range(8)}
    for minute in range(1, 400):
        rates.begin_minute(minute * MINUTE_MS)
        for number, counts in happened.items():
            # Some rest for long, others never do.
            count = random.randrange(9) if random.random() < 2.0**-number else 0
            counts.append(count)
            if count:
                rates.add(number, count)
        while rates.forget_old(2):
            pass

        for number, counts in happened.items():
            assert rates.hour(number) == counts[-MINUTES:]
            assert rates.hour(number, 5) == counts[-5:]
            assert rates.last(number) == counts[-1]


def test_what_rests_for_an_hour_takes_no_memory() -> None:
    rates = Rates()
    rates.begin_minute(MINUTE_MS)
    for number in range(10):
        rates.add(number, 1)
    rates.begin_minute((MINUTES + 1) * MINUTE_MS)
    rates.add(3, 1)

    assert [rates.forget_old(6) for _ in range(3)] == [6, 3, 0]
    assert rates.ended_ms(4) == 0
    assert rates.ended_ms(3) == rates.end_ms


def streams(count: int) -> tuple[Keyspace, list[Stream]]:
    keyspace = Keyspace(Settings())
    made = [keyspace.create_stream(at % 2, b"k%d" % at) for at in range(count)]
    for stream in made:
        stream.append_next(1, [b"f", b"v"])
    keyspace.ledger.start_counting(0)
    return keyspace, made


def test_only_streams_that_changed_are_looked_at() -> None:
    keyspace, made = streams(1000)
    rates = keyspace.ledger.rates
    keyspace.ledger.begin_snapshot()  # A checkpoint in between changes nothing.
    made[7].append_next(1, [b"f", b"v"])
    while keyspace.ledger.next_snapshot() is not None:
        pass
    keyspace.ledger.begin_snapshot()
    made[7].append_next(1, [b"f", b"v"])

    assert rates.moved == {made[7]: 1}
    RateSampler().run(keyspace.ledger, MINUTE_MS)
    assert rates.last(made[7].number) == 2
    assert rates.moved == {}


def test_a_look_goes_in_slices() -> None:
    keyspace, made = streams(1200)
    for stream in made:
        stream.append_next(1, [b"f", b"v"])
    minutes, ledger = RateSampler(), keyspace.ledger

    assert [minutes.run(ledger, MINUTE_MS) for _ in range(3)] == [
        MINUTE_MS,
        MINUTE_MS,
        2 * MINUTE_MS,
    ]
    assert sum(ledger.rates.last(stream.number) for stream in made) == 1200


def test_a_stream_that_is_gone_is_not_kept_for_the_look() -> None:
    keyspace, made = streams(4)
    for stream in made:
        stream.append_next(1, [b"f", b"v"])

    keyspace.drop(made[0])
    assert list(keyspace.ledger.rates.moved) == made[1:]
    keyspace.flush(1)
    assert list(keyspace.ledger.rates.moved) == [made[2]]
    keyspace.flush(None)
    assert keyspace.ledger.rates.moved == {}

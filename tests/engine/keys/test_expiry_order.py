"""The order of expiring keys, held against a sorted list."""

from random import Random

from felixresp.engine.keys.expiry_order import ExpiryOrder
from felixresp.engine.strings.string_value import String
from tests.commands.driver import Driver


def test_values_leave_by_expiry_and_then_by_age():
    random, order, ledger = Random(0), ExpiryOrder(), Driver().keyspace.ledger
    values = [String(ledger, number, 0, b"k") for number in range(3000)]
    random.shuffle(values)
    for value in values:
        # As floats, the last two would be equal.
        value.expire_ms = random.choice(
            (0, random.randrange(500), 2**63 - 2, 2**63 - 1)
        )
        order.add(value)
    for value in values[:1000] * 2:
        order.discard(value)
    assert order.count == 2000

    left = []
    while (first := order.first()) is not None:
        left.append(first)
        order.discard(first)

    assert left == sorted(values[1000:], key=lambda one: (one.expire_ms, one.number))

"""Letters in the order of their IDs or deaths."""

from __future__ import annotations

from collections.abc import Sequence
from operator import attrgetter
from random import Random

from felixresp.engine.groups.dlq.dead_letter_index import RUN_MAX, DeadLetterIndex
from felixresp.engine.groups.dlq.dead_letters import DeadLetter

COUNT = 5 * RUN_MAX
death = attrgetter("dead_ms", "id")
LETTERS = [
    DeadLetter(number, 1, b"attempts", b"", b"c", 0, number * 7919 % COUNT // 2, 0)
    for number in range(1, COUNT + 1)
]


class Compared(int):
    """A time that counts how often it was compared."""

    times = 0

    def __lt__(self, other: int) -> bool:
        Compared.times += 1
        return int(self) < int(other)

    def __gt__(self, other: int) -> bool:
        Compared.times += 1
        return int(self) > int(other)


def up(
    order: DeadLetterIndex, start: object = (-1, 0), end: object = (COUNT, 0)
) -> object:
    found: list[DeadLetter] = []
    while some := order.above(death(found[-1]) if found else start, end):
        assert len(some) <= RUN_MAX
        found += some
    return found


def down(
    order: DeadLetterIndex, start: object = (COUNT, 0), end: object = (0, 0)
) -> object:
    found: list[DeadLetter] = []
    while some := order.below(death(found[-1]) if found else start, end):
        assert len(some) <= RUN_MAX
        found += some
    return found


def check(order: DeadLetterIndex, letters: Sequence[DeadLetter]) -> None:
    ascending = sorted(letters, key=death)
    assert up(order) == ascending
    assert down(order) == ascending[::-1]


def test_it_is_in_order_while_letters_come_and_go() -> None:
    order, there, dice = DeadLetterIndex(death), {}, Random(1)
    for _ in range(60):
        some = dice.sample(LETTERS, dice.choice([1, 10, 1000]))
        for letter in [each for each in some if each.id not in there]:
            order.add(letter)
        there.update({each.id: each for each in some})
        run = dice.randrange(COUNT)
        going = dice.choice([LETTERS[run : run + 2000], dice.sample(LETTERS, 500)])
        order.remove([there.pop(each.id) for each in going if each.id in there])
    assert there
    check(order, list(there.values()))
    order.remove(list(there.values()))
    check(order, [])


def test_filling_it_is_as_good_as_adding_each() -> None:
    order = DeadLetterIndex(death)
    order.fill(sorted(LETTERS, key=death))
    check(order, LETTERS)
    order.fill([])
    check(order, [])


def test_a_part_can_be_read() -> None:
    order = DeadLetterIndex(death)
    order.fill(sorted(LETTERS, key=death))
    part = [letter for letter in LETTERS if 100 <= letter.dead_ms < 2000]

    assert up(order, (100, 0), (2000, 0)) == sorted(part, key=death)
    assert down(order, (2000, 0), (100, 0)) == sorted(part, key=death, reverse=True)


def test_it_knows_how_many_are_above_a_place() -> None:
    order = DeadLetterIndex(death)
    assert order.count_above((0, 0)) == 0
    for letter in LETTERS:
        order.add(letter)

    for place in [(-1, 0), (0, 1), death(LETTERS[77]), (COUNT // 2, 9), (COUNT, 0)]:
        above = [letter for letter in LETTERS if death(letter) > place]
        assert order.count_above(place) == len(above)


def test_a_page_of_the_newest_compares_few() -> None:
    order = DeadLetterIndex(attrgetter("first_delivered_ms"))
    order.fill(
        [
            DeadLetter(n, 1, b"attempts", b"", b"c", Compared(n), 0, 0)
            for n in range(COUNT)
        ]
    )
    Compared.times = 0

    order.below(COUNT, 0)

    assert Compared.times < 50

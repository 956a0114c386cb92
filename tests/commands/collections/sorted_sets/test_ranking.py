"""The ranking against a sorted list, while chunks split and join."""

from bisect import bisect_left, bisect_right, insort
from random import Random

import pytest

from felixresp.engine.collections.ranking import Ranking


@pytest.mark.parametrize("scores", [1, 40, 10**6])
def test_a_ranking_is_a_sorted_list(scores):
    random, ranking, model = Random(scores), Ranking(), []

    def check():
        pair = float(random.randrange(scores)), b"%d" % random.randrange(10**4)
        start = random.randrange(len(model) + 1)
        end = min(start + random.choice((1, 10, 1200)), len(model))
        found = ranking.between(start, end)
        assert list(zip(found.scores, found.members, strict=True)) == model[start:end]
        assert ranking.rank(*pair) == bisect_left(model, pair)
        assert ranking.count_to_score(pair[0], True) == bisect_left(
            model, (pair[0] + 1,)
        )
        if scores == 1:
            assert ranking.count_to_member(pair[1], True) == bisect_right(model, pair)

    for number in random.sample(range(10**4), 4000):
        pair = float(random.randrange(scores)), b"%d" % number
        ranking.add(*pair)
        insort(model, pair)
        if number % 10 == 0:
            check()
    assert len(ranking.chunks) > 7
    while model:
        at = random.choice((0, -1, random.randrange(len(model))))
        ranking.remove(*model.pop(at))
        if len(model) % 10 == 0:
            check()
            assert len(ranking.chunks) <= len(model) // 32 + 1

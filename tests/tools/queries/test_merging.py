"""The rows of a queue's partitions merge by the rules in their fields' types."""

from __future__ import annotations

from dataclasses import dataclass, make_dataclass

import pytest

from felixresp.diagnosis.merging import (
    Earliest,
    Highest,
    Kept,
    Summed,
    merged,
    rules_of,
)
from felixresp.diagnosis.overview import Group, Overview, Stream
from felixresp.tools.queries.details import Description, Hour, Measured
from felixresp.tools.queries.queues.keys import KeyRow


def test_each_field_follows_its_rule():
    @dataclass
    class Row:
        jobs: Summed[int]
        age: Highest[int]
        due: Earliest[int]
        limit: Kept[int]

    rows = [Row(1, 5, 0, 7), Row(2, 9, 4, 8), Row(3, 1, 6, 9)]

    assert merged(rows[0], rows) == Row(6, 9, 4, 7)


@pytest.mark.parametrize("number", [int, float, int | None])
def test_a_number_without_a_rule_is_refused(number):
    row = make_dataclass("Row", [("jobs", number)])(1)

    with pytest.raises(TypeError, match=r"Row\.jobs"):
        merged(row, [row])


@pytest.mark.parametrize(
    "kind", [Group, Stream, Overview, Description, Measured, Hour, KeyRow]
)
def test_every_number_of_a_reply_has_a_rule(kind):
    assert rules_of(kind)

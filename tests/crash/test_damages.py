"""A few of the damages that ``python -m tests.crash damages`` tries."""

from __future__ import annotations

import pytest

from tests.crash import damages


@pytest.mark.slow
def test_a_damaged_file_is_refused_by_name_or_changes_nothing() -> None:
    report = damages.run(kills=2, seed=1, most=6)

    assert report.violations == []
    assert report.outcomes.keys() == {"all is there", "refused"}

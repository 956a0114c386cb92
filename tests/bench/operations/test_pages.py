"""Every page is loaded and measured; numbers are not looked at."""

from __future__ import annotations

import pytest

from tests.bench.operations import pages


@pytest.mark.long
def test_each_page_has_a_row_for_both_kinds_of_reasons(monkeypatch) -> None:
    monkeypatch.setattr(pages, "longest_wait_ms", lambda _, load: load() or 0)
    monkeypatch.setattr(pages, "wait_until_quiet", lambda _: None)

    rows = [line.split(" | ")[:2] for line in pages.measure(streams=3, letters=10)]

    kinds = "| few", "| many"
    assert rows[4:] == [[kind, page] for kind in kinds for page in pages._PAGES]

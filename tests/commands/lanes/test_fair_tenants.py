"""One tenant's failures reach no limit that would stop the others."""

from __future__ import annotations

import re

import pytest

from tests.support.repository import DOCS

from .jobs import Jobs


@pytest.mark.parametrize("mode", ["FAIL", "FATAL"])
def test_the_recipe_keeps_its_promise(mode):
    recipes = (DOCS / "guides/recipes.md").read_text()
    [settings] = re.findall("SET imports workers key-field tenant (.*)", recipes)
    jobs = Jobs(f"key-field k {settings} backoff 'fixed 600000'")
    for limit in "in-flight", "acked-ahead-ranges", "dead-letters":
        jobs.script(f"CONFIG SET group-max-{limit} 3")
    jobs.add(*["large"] * 30)
    for entry in jobs.poll():
        jobs.nack(entry, mode)

    for _ in range(5):
        jobs.add("small")
        assert jobs.poll() == [jobs.last]
        jobs.ack(jobs.last)
    jobs.wait(600_000)
    jobs.add("small")
    assert jobs.last in jobs.poll(2)

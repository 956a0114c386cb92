"""compatibility.md says what the server and the declared differences say."""

from __future__ import annotations

import pytest

from conformance import compatibility, divergences, servers
from tests.support.needs import REFERENCE_REDIS, require
from tests.support.repository import DOCS

pytestmark = pytest.mark.slow(everywhere=True)

DOCUMENT = DOCS / "reference/compatibility.md"


def test_the_document_is_what_the_command_makes() -> None:
    with servers.felixresp() as target:
        made = compatibility.text(target, divergences.load())

    assert DOCUMENT.read_text() == made, (
        "stale: python -m conformance.compatibility > docs/reference/compatibility.md"
    )


@pytest.mark.slow
def test_the_document_names_what_redis_has_besides() -> None:
    require(REFERENCE_REDIS)
    authority = servers.authority()
    with servers.redis(authority) as reference, servers.felixresp() as subject:
        theirs = {c.name: c for c in compatibility.commands_of(reference)}
        ours = {c.name: c for c in compatibility.commands_of(subject)}

    missing = {
        family: tuple(
            sorted(
                c.name
                for c in theirs.values()
                if c.family == family and c.name not in ours
            )
        )
        for family in compatibility.FAMILIES
    }
    assert {f: names for f, names in missing.items() if names} == compatibility.MISSING
    own = {name for name, command in ours.items() if not command.is_in_redis}
    newer = {name for name, command in ours.items() if command.since == "8.10.0"}
    assert own == ours.keys() - theirs.keys() - newer
    types = "string", "hash", "list", "set", "sorted-set"
    whole = [c for c in ours.values() if c.family in types and c.name not in newer]
    assert [c.name for c in whole if theirs[c.name].options - c.options] == []

"""A user of a later release keeps its other rules, and gains nothing."""

from __future__ import annotations

from random import Random

import pytest

from felixresp.commands.table import COMMANDS
from felixresp.commands.users.rules import Catalog
from felixresp.commands.users.unknown_rules import with_known_rules
from felixresp.commands.users.users import Users
from felixresp.config import Settings

CATALOG = Catalog(COMMANDS)
# Every command that 0.9.0 requires for the control over other users' claims.
MANAGING = (
    b"+xackdel +xdlq|discard +xdlq|redrive +xgroup|config +xgroup|create"
    b" +xgroup|destroy +xgroup|limitkey +xgroup|pause +xgroup|pausekey +xgroup|resume"
    b" +xgroup|resumekey +xgroup|seek +xgroup|setid"
)


@pytest.mark.parametrize(
    ("stored", "known"),
    [
        (b"+get +later +set", b"+get +set"),
        (b"+@all -later", b"+@all"),
        (b"+xgroup -xgroup|later +later|one", b"+xgroup"),
        (b"+get +@later", b"+get"),
        (b"+@all -@later +get", b"+@all -@all +get"),
        (b"+@all -select|1", b"+@all -select"),
        (b"+config -config|set|dir", b"+config -config|set"),
        (b"+get +config|get|dir", b"+get"),
        (b"(~a +get +later) (+later ~b) (+later)", b"(~a +get) (~b) ()"),
        (b"(~a +@all -@later) +get", b"(~a +@all -@all) +get"),
        (b"~+later &-later +select|0 +later", b"~+later &-later +select|0"),
        (b"later=1 +later", b"later=1"),
        (b"(~a +later", b"(~a +later"),
    ],
)
def test_only_unknown_commands_and_categories_change(stored, known):
    line, _ = with_known_rules(b"user -name on " + stored, CATALOG)

    assert line == b"user -name on " + known


def test_a_deleted_user_stays_deleted():
    assert with_known_rules(b"", CATALOG) == (b"", {})


def allowed(users: Users, line: bytes) -> list[set[bytes]]:
    (user,) = users.parse(line, b"").values()
    return [selector.allowed for selector in user.selectors]


@pytest.mark.parametrize("lacks_category", [False, True])
def test_an_earlier_release_never_allows_more(lacks_category):
    """This release plays the later one, and the earlier one lacks some of its names."""
    later, earlier = Users(COMMANDS, Settings()), Users(COMMANDS, Settings())
    del earlier.catalog.commands[b"xgroup|keys"], earlier.catalog.commands[b"xpoll"]
    if lacks_category:
        del earlier.catalog.by_category[b"consume"]
    names = b"@all @consume @stream xack xgroup xgroup|create xgroup|keys xpoll".split()
    commands, dice = set(earlier.catalog.commands), Random(1)

    def rules() -> bytes:
        chosen = dice.choices(names, k=5)
        return b" ".join(dice.choice([b"+", b"-"]) + name for name in chosen)

    for _ in range(100):
        stored = b"user u on %b (~a %b)" % (rules(), rules())
        line, _ = with_known_rules(stored, earlier.catalog)

        pairs = zip(allowed(later, stored), allowed(earlier, line), strict=True)
        for before, after in pairs:
            if lacks_category:
                assert after & commands <= before
            else:
                assert after & commands == before & commands


def test_no_later_command_is_needed_to_control_other_users_claims():
    """Otherwise a user with `+@all -later` would gain that control in a rollback."""
    users = Users(COMMANDS, Settings())

    users.change(b"operator", [b"on", b"~*", *MANAGING.split()])

    assert users.get(b"operator").may_manage(b"jobs", b"workers")

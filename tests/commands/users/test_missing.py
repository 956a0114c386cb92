"""Rules for commands that only Redis has, and how a misspelt rule is reported."""

from __future__ import annotations

import pytest

from felixresp.commands.table import COMMANDS
from felixresp.commands.users.missing import is_missing
from felixresp.commands.users.rules import CATEGORIES, Catalog
from felixresp.commands.users.users import BadUsersFile, Users
from felixresp.config import Settings
from tests.cli.copy.servers import NEW, OLD, Raw, launch


def parsed(rules: str) -> bytes:
    users = Users(COMMANDS, Settings()).parse(f"user u {rules}".encode(), b"users.acl")
    return bytes(users[b"u"])


@pytest.mark.parametrize(
    "rule",
    [
        *("-sync", "-PSYNC", "-module|load", "-cluster|reset", "-sexpire"),
        *("-geoadd", "-client|capa", "-json.set", "-@search"),
    ],
)
def test_denying_a_missing_command_does_nothing(rule):
    assert parsed(f"+@all {rule} -get (+get {rule})") == parsed("+@all -get (+get)")


def test_no_command_or_category_of_ours_is_called_missing():
    names = *Catalog(COMMANDS).commands, *(b"@" + name for name in CATEGORIES)

    assert list(filter(is_missing, names)) == []


@pytest.mark.slow
@pytest.mark.parametrize("kind", [OLD, NEW])
def test_every_command_and_category_of_redis_can_be_denied(kind, tmp_path):
    with launch(kind, tmp_path) as redis:
        ask = Raw(redis)
        names = *ask("COMMAND", "LIST"), *(b"@" + name for name in ask("ACL", "CAT"))

    assert b"psync" in names
    assert b" -get" in parsed(" ".join(f"-{name.decode()}" for name in names))


@pytest.mark.parametrize(
    ("rules", "is_named"),
    [
        ("+@all -flushal", True),
        ("+@all -MODULE|LAOD", True),
        (">pw ~* -@dangerus", True),
        ("on >pw +psync", True),
        ("on (~a -foo)", True),
        # BACKUP START exists here, so that denial must not be dropped.
        ("+@all -backup|start", True),
        (">two -words", False),
        (">two +ts.words", False),
        ("on +json.get>Hunter2", False),
        ("on -json.get>Hunter2", False),
        ("on +Xk3j9abc", False),
        ("on -hunter2", False),
    ],
)
def test_the_log_names_a_wrong_rule_unless_it_may_be_a_password(rules, is_named):
    with pytest.raises(BadUsersFile) as raised:
        parsed(rules)

    logged = raised.value.log_text.decode()
    assert "users.acl:1: " in logged
    assert (rules.split()[-1] in logged) is is_named

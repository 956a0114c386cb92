"""What an edit of the ACL file, and ACL LOAD, make of a user's changes of run time."""

from __future__ import annotations

import pytest

from felixresp.commands.table import COMMANDS
from felixresp.commands.users.edits import after_edit, closest
from felixresp.commands.users.user import digest
from felixresp.commands.users.users import Users
from felixresp.config import Settings


def user(rules):
    if rules is None:
        return None
    return Users(COMMANDS, Settings()).parse(f"user u {rules}".encode(), b"")[b"u"]


def line(found):
    return found and bytes(found)


@pytest.mark.parametrize(
    ("before", "edited", "current", "result"),
    [
        # Each part that the edit leaves alone keeps its change.
        ("on >a ~1", "on >a ~1 ~2", "on >b ~1", "on >b ~1 ~2"),
        ("on >a ~1", "on >a ~1 ~2", "off >a ~1", "off >a ~1 ~2"),
        ("on ~1 +@all", "on ~1 ~2 +@all", "on ~1 +@all -del", "on ~1 ~2 +@all -del"),
        ("~1 ~2 +get", "~1 ~2 +set", "~1 +get", "~1 +set"),
        ("&1 +get", "&1 +set", "&2 +get", "&2 +set"),
        ("&1 +get", "&2 +get", "&1 +set", "&2 +set"),
        ("+get", "+set", "group:a/b +get", "group:a/b +set"),
        ("+get", "group:a/b +get", "+set", "group:a/b +set"),
        ("+get (~1 +del)", "+set (~1 +del)", "+get", "+set"),
        ("+get", "+get (~1 +del)", "+set", "+set (~1 +del)"),
        ("on >a", "off >a", "on >b", "off >b"),
        # A replaced password replaces all; an added or removed one only itself.
        (">a", ">c", ">b", ">c"),
        ("nopass", ">c", ">b", ">c"),
        (">a", ">a >c", ">b", ">b >c"),
        (">a >b", ">b", ">a >b >c", ">b >c"),
        (">a >b", ">b", ">a", ""),
        (">a", "", ">b", ""),
        # A password from run time that is copied into the file replaces only the old.
        (">a", ">b", ">a >b", ">b"),
        (">a", ">b", ">b >c", ">b >c"),
        (">a", ">revoked", ">c", ">c"),
        (">a", "nopass", ">b", ">b"),
        (">a", "nopass", ">a +get", "nopass +get"),
        # A deleted user returns only with a new password.
        ("on >a ~1", "on >a ~2", None, None),
        ("on >a", "on nopass", None, None),
        ("on >a", "on >a >c", None, "on >c"),
        # A line that is new or gone is the whole truth.
        (None, "on >c", "on >b +get", "on >c"),
        ("on >a", None, "on >b", None),
    ],
)
def test_an_edit_overrides_only_what_it_changes(before, edited, current, result):
    found = after_edit(user(before), user(edited), user(current), [digest(b"revoked")])

    assert line(found) == line(user(result))


def test_an_edit_of_a_file_that_lags_is_compared_with_that_file():
    versions = [user("off >b ~1"), user("off >a ~1"), user("on >a ~1")]

    assert closest(user("on >a ~2"), versions) is versions[2]
    assert closest(user("off >c ~2"), versions) is versions[0]


FILE = b"user ann on >old ~1 +@all\nuser bob on >bob ~1\nuser eve on >eve ~1\n"


@pytest.fixture
def users():
    """The users of FILE, after changes at run time."""
    users = Users(COMMANDS, Settings())
    users.load(FILE, b"")
    users.change(b"ann", [b"resetpass", b">new", b"~granted"])
    users.change(b"eve", [b"off"])
    users.change(b"temporary", [b"on"])
    users.delete([b"bob"])
    return users


def test_loading_an_unchanged_file_undoes_all_changes(users):
    fresh = Users(COMMANDS, Settings())
    fresh.load(FILE, b"")

    users.load(FILE, b"")

    assert users.dump() == fresh.dump()


def test_loading_an_edited_file_undoes_all_but_the_revocations(users):
    users.load(FILE.replace(b"~1", b"~2"), b"")

    assert users.names() == [b"ann", b"default", b"eve"]
    assert bytes(users.get(b"ann"))[9:] == bytes(user("on >new ~2 +@all"))[7:]
    assert not users.get(b"eve").enabled


@pytest.mark.parametrize("file", [b"", b"user default on nopass +@all", FILE])
@pytest.mark.parametrize(
    ("rules", "password"),
    [([], b"flag"), ([b"nopass"], b"flag"), ([b"resetpass", b">new"], b"new")],
)
def test_no_load_opens_the_server_or_brings_a_password_back(file, rules, password):
    users = Users(COMMANDS, Settings(requirepass="flag"))
    users.change(b"default", rules)

    users.load(file, b"")

    tries = b"flag", b"new", b"any"
    assert [each for each in tries if users.default.accepts(each)] == [password]

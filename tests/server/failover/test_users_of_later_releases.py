"""After a rollback, PostgreSQL has users with rules for commands that are unknown."""

from __future__ import annotations

from contextlib import closing

import pytest

from felixresp.commands.table import COMMANDS
from felixresp.commands.users.user import digest
from felixresp.commands.users.users import Users
from felixresp.config import Settings
from felixresp.server.failover.shared_settings import load_shared_settings
from felixresp.storage.base import SharedSettings
from tests.server.failover import test_shared_settings
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess
from tests.support.wire import Refused, Wire

harness = test_shared_settings.harness

SHOP = b"user shop"


def line(password: bytes, rules: bytes, name: bytes = SHOP) -> bytes:
    start = b"%b on sanitize-payload #%b ~mail resetchannels" % (name, digest(password))
    return b"%b %b" % (start, rules)


def begin(harness: PostgresHarness, acl_file: bytes = b"", commands=COMMANDS) -> Users:
    settings = Settings()
    users = Users(commands, settings)
    users.load(acl_file, b"")
    load_shared_settings(harness.store, settings, users)
    return users


def test_the_user_keeps_its_other_rules_and_its_stored_value(harness, capsys):
    stored = SharedSettings(b"", line(b"pw", b"+@all -@later +xadd +xgroup|later"))
    harness.store.save_settings({SHOP: stored})

    users = begin(harness)
    users.change(b"other", [b"on"])
    # A shard does this after each change of any user.
    users.change_all(users.parse(users.dump(), b""))

    assert bytes(users.get(b"shop")) == line(b"pw", b"-@all +xadd")
    assert harness.store.load_settings()[SHOP] == stored
    assert capsys.readouterr().err.endswith(
        "user shop keeps only the rules that this release knows; unknown:"
        " -@later (applied as -@all), +xgroup|later\n"
    )


def test_a_change_of_the_user_is_stored(harness):
    harness.store.save_settings(
        {SHOP: SharedSettings(b"", line(b"pw", b"-@all +later"))}
    )

    begin(harness).change(b"shop", [b"+get"])

    assert bytes(begin(harness).get(b"shop")) == line(b"pw", b"-@all +get")


def test_the_default_user_keeps_its_password(harness):
    name = b"user default"
    started = bytes(begin(harness).default)
    stored = SharedSettings(started, line(b"pw", b"+@all -later", name))
    harness.store.save_settings({name: stored})

    default = begin(harness).default

    assert default.accepts(b"pw")
    assert not default.open


def begin_earlier(harness: PostgresHarness, acl_file: bytes) -> Users:
    """As `begin`, for a release that lacks XPOLL."""
    commands = {key: row for key, row in COMMANDS.items() if row.name != b"xpoll"}
    return begin(harness, acl_file, commands)


@pytest.mark.parametrize("restores_the_file", [False, True])
def test_taking_unknown_rules_out_of_the_file_undoes_no_change(
    harness, restores_the_file
):
    file = line(b"old", b"-@all +xadd +xpoll") + b"\nuser gone on nopass +xpoll"
    stripped = file.replace(b" +xpoll", b"")
    users = begin(harness, file)
    users.change(b"shop", [b"resetpass", b">new"])
    users.delete([b"gone"])
    stored = harness.store.load_settings()[SHOP]

    rolled_back = begin_earlier(harness, stripped)
    upgraded = begin(harness, file if restores_the_file else stripped)

    assert bytes(rolled_back.get(b"shop")) == line(b"new", b"-@all +xadd")
    assert bytes(upgraded.get(b"shop")) == line(b"new", b"-@all +xadd +xpoll")
    assert rolled_back.names() == upgraded.names() == [b"default", b"shop"]
    assert harness.store.load_settings()[SHOP] == stored


def test_any_other_edit_of_the_file_replaces_the_stored_user(harness):
    begin(harness).change(b"shop", [b"on", b">leaked", b"+xpoll"])
    edited = line(b"new", b"-@all +xadd")

    assert bytes(begin_earlier(harness, edited).get(b"shop")) == edited
    assert begin_earlier(harness, b"").names() == [b"default"]


@pytest.mark.slow
def test_the_user_signs_in_and_works(database, tmp_path):
    stored = SharedSettings(b"", line(b"pw", b"-@all +xadd +xgroup|later"))
    with closing(PostgresHarness(database, small())) as harness:
        harness.open()
        harness.store.save_settings({SHOP: stored})

    with (
        ServerProcess.start(tmp_path, *store_flags(database)) as server,
        Wire(server.port) as wire,
    ):
        wire.call("AUTH", "shop", "pw")

        assert wire.call("XADD", "mail", "1-0", "to", "ann") == b"1-0"
        with pytest.raises(Refused, match="no permissions"):
            wire.call("XLEN", "mail")

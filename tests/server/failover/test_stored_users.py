"""Changes of users outlast a crash, in both stores, and also with shards."""

from __future__ import annotations

import os
import shlex
import signal
from contextlib import ExitStack, closing

import pytest

from conformance.wire import Connection
from felixresp.commands.users.user import digest
from felixresp.config import Settings
from felixresp.storage.base import Locked, SharedSettings
from felixresp.storage.local.disk import Disk, Lock
from felixresp.storage.local.store import JournalStore
from felixresp.storage.local.stored_users import STORED_USERS_FILE
from tests.shards.nodes import Node
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness
from tests.support import fork_server
from tests.support.postgresql import store_flags
from tests.support.server_process import HOST, DidNotStart, ServerProcess
from tests.support.waiting import until
from tests.support.wire import Refused, Wire

USERS = "user worker on >leaked ~mail +@all\nuser intern on >intern ~mail +@all\n"
LOGINS = [
    *(f"default {password}" for password in ("old", "new", "other")),
    *(f"worker {password}" for password in ("leaked", "loaded", "saved", "fresh")),
    "intern intern",
]
REVOKE = (
    "ACL SETUSER worker resetpass >fresh",
    "ACL DELUSER intern",
    "CONFIG SET requirepass new",
)
AFTER_REVOKING = ["default new", "worker fresh"]
SLOW = pytest.mark.slow


class Deployment:
    """One server or node, with a settings file, and its users in ``users``."""

    def __init__(self, stack, folder, url="", shards=0):
        self.data, self.url, self.shards = folder / "data", url, shards
        self.settings, self.users = folder / "felixresp.conf", folder / "users.acl"
        self.settings.write_text(f"aclfile {self.users}\n")
        self.users.write_text(USERS)
        self._stack = stack
        self.node = None

    def start(self, password="old"):
        """The ports stay the same, as they tell a server on PostgreSQL from others."""
        flag = f"--requirepass={password}"
        if self.node is None:
            node = Node(self.data, self.shards, self.url, 1, [flag], file=self.settings)
            self.node = self._stack.enter_context(node)
        else:
            self.node.command[-1] = flag
            self.node.start()
        count = self.shards or 1
        until(lambda: sum("recovered" in x for x in self.node.server.lines) == count)

    def restart(self, password="old"):
        """PostgreSQL would wait for the lease of a killed server."""
        self.node.stop() if self.url else self.node.kill()
        self.start(password)

    def edit(self, old, new):
        assert old in self.users.read_text()
        self.users.write_text(self.users.read_text().replace(old, new))

    def run(self, login, *requests):
        return run(self.node, login, *requests)

    def tool(self, *words):
        _, allow = store_flags(self.url)
        done = fork_server.run(*map(str, words), allow)
        return done.returncode, done.stdout + done.stderr

    def expect(self, logins):
        """Each shard accepts these logins and no others."""
        ports = [*map(self.node.shard_port, range(self.shards)), self.node.port]
        until(lambda: all(accepted(port) == logins for port in ports))


def run(server, login, *requests):
    """The last reply. ``login`` is a password, or a user and a password."""
    user, _, password = login.rpartition(" ")
    with Wire(server.port, password=password, user=user or None) as wire:
        return [wire.call(*shlex.split(request)) for request in requests][-1]


def accepted(port):
    with Connection(HOST, port) as client:
        return [
            login
            for login in LOGINS
            if not client.call(b"AUTH", *login.encode().split()).is_error
        ]


@pytest.fixture
def directory(tmp_path):
    with ExitStack() as stack:
        yield Deployment(stack, tmp_path)


@pytest.fixture(
    params=[
        pytest.param((False, 0), id="directory"),
        pytest.param((False, 2), id="directory-shards", marks=SLOW),
        pytest.param((True, 0), id="postgresql", marks=SLOW),
        pytest.param((True, 2), id="postgresql-shards", marks=SLOW),
    ]
)
def deployment(request, tmp_path):
    has_postgresql, shards = request.param
    url = request.getfixturevalue("database") if has_postgresql else ""
    with ExitStack() as stack:
        yield Deployment(stack, tmp_path, url, shards)


def test_only_a_changed_password_overrides_a_revocation(deployment):
    deployment.start()
    deployment.run("old", *REVOKE)

    deployment.restart()
    deployment.expect(AFTER_REVOKING)

    deployment.edit("~mail", "~mail ~bills")
    deployment.restart()
    deployment.expect(AFTER_REVOKING)
    assert deployment.run("worker fresh", "XLEN bills") == 0

    deployment.restart("other")
    deployment.expect(["default other", "worker fresh"])


def test_a_locked_out_owner_resets_the_users_and_keeps_the_jobs(deployment):
    store = deployment.url or deployment.data
    deployment.start()
    deployment.run("old", "XADD mail * a 1", *REVOKE, "ACL SETUSER default off -@all")

    status, refusal = deployment.tool("reset-users", store)
    assert (status, "stop" in refusal) == (1, True)
    deployment.restart("other")
    deployment.expect(["worker fresh"])

    deployment.node.stop()
    assert deployment.tool("reset-users", store) == (
        0,
        "undid the changes of user default, user intern, user worker\n",
    )
    assert not list(deployment.data.rglob(STORED_USERS_FILE))
    deployment.start()
    deployment.expect(["default old", "worker leaked", "intern intern"])
    assert deployment.run("old", "XLEN mail") == 1


def test_a_restart_brings_back_no_password_that_was_loaded(deployment):
    """Only shard 0 knows of the load, and the others must follow it."""
    deployment.start()
    deployment.edit(">leaked", ">loaded")
    deployment.run("old", "ACL LOAD", *REVOKE)

    deployment.restart()

    deployment.expect(AFTER_REVOKING)


@pytest.mark.parametrize("save", ["ACL SAVE", "CONFIG REWRITE"])
def test_an_edit_is_compared_with_the_file_as_it_was_saved(deployment, save):
    if save == "CONFIG REWRITE":
        deployment.users = deployment.settings
        deployment.users.write_text(USERS)
    deployment.start()
    changes = "ACL SETUSER worker resetpass >saved", "ACL SETUSER added on nopass"
    deployment.run("old", *changes, save, *REVOKE)

    # Without this line, the user is as it was before it was changed.
    lines = deployment.users.read_text().splitlines(keepends=True)
    deployment.edit(next(line for line in lines if "added" in line), "")
    deployment.edit("~mail", "~mail ~bills")
    deployment.restart()

    deployment.expect(AFTER_REVOKING)
    assert deployment.run("new", "ACL USERS") == [b"default", b"worker"]
    assert deployment.run("worker fresh", "XLEN bills") == 0


@pytest.mark.parametrize(
    "command", ["ACL SETUSER default nopass", "CONFIG SET requirepass ''"]
)
def test_requirepass_beats_a_stored_nopass(deployment, command):
    deployment.start()
    deployment.run("old", command)
    deployment.expect([*LOGINS[:3], "worker leaked", "intern intern"])

    deployment.restart()

    deployment.expect(["default old", "worker leaked", "intern intern"])


@pytest.mark.parametrize("saved", ["old", "new"])
def test_a_changed_flag_replaces_a_password_that_was_saved(deployment, saved):
    deployment.start()
    deployment.run("old", *REVOKE, f"CONFIG SET requirepass {saved}", "ACL SAVE")

    for flag in ("old", "", "old") if saved == "new" else ():
        deployment.restart(flag)
        deployment.expect(AFTER_REVOKING)

    for _ in range(2):
        deployment.restart("other")
        deployment.expect(["default other", "worker fresh"])
        assert "requirepass has no effect" not in "".join(deployment.node.server.lines)


def test_a_line_overrides_requirepass_at_the_first_start(directory):
    directory.users.write_text("user default on >new +@all")

    directory.start()

    directory.expect(["default new"])
    assert "requirepass has no effect" in directory.node.log


def test_a_load_names_the_users_that_it_brings_back(directory):
    directory.start()

    directory.run("old", *REVOKE, "ACL LOAD")

    until(lambda: "ACL LOAD has added or changed intern, worker" in directory.node.log)


def test_a_flag_that_is_emptied_removes_no_stored_password(directory):
    directory.start()
    directory.run("old", *REVOKE)

    directory.restart("")

    directory.expect(AFTER_REVOKING)


@pytest.mark.parametrize("save", ["PING", "ACL SAVE"])
def test_a_start_without_the_flags_undoes_no_revocation(deployment, save):
    deployment.start()
    deployment.run("old", "ACL SETUSER worker resetpass >saved", save, *REVOKE)
    deployment.expect(AFTER_REVOKING)
    settings = deployment.settings.read_text()

    deployment.settings.write_text("")
    deployment.restart("")
    deployment.expect(["default new"])

    deployment.settings.write_text(settings)
    deployment.restart()
    deployment.expect(AFTER_REVOKING)


def test_a_flag_that_has_caught_up_does_not_undo_the_next_change(directory):
    directory.start()
    directory.run("old", *REVOKE, "ACL SETUSER default -del")
    directory.restart("new")
    directory.run("new", "CONFIG SET requirepass other")

    directory.restart("new")

    directory.expect(["default other", "worker fresh"])


@pytest.mark.parametrize("save", ["PING", "ACL SAVE"])
@pytest.mark.parametrize(
    ("change", "passwords"),
    [
        ("ACL SETUSER default >other", ["new", "other"]),
        ("CONFIG SET requirepass other", ["other"]),
    ],
)
def test_a_second_change_of_the_password_survives_the_first_start_since(
    directory, save, change, passwords
):
    """The flag got the first new password, and the server was not restarted for it."""
    directory.start()
    directory.run("old", *REVOKE, save, change)

    for _ in range(2):
        directory.restart("new")
        directory.expect([*(f"default {each}" for each in passwords), "worker fresh"])


def test_config_get_shows_no_revoked_password(directory):
    directory.start()
    directory.run("old", *REVOKE)

    directory.restart()

    assert directory.run("new", "CONFIG GET requirepass") == [b"requirepass", b""]
    assert "requirepass has no effect" in directory.node.log


def test_a_directory_stores_no_settings_and_no_clear_password(directory):
    directory.start()
    directory.run("old", "CONFIG SET timeout 77 requirepass very-secret")

    directory.restart()

    stored = (directory.data / STORED_USERS_FILE).read_bytes()
    assert b"very-secret" not in stored
    assert digest(b"very-secret") in stored
    assert directory.run("very-secret", "CONFIG GET timeout") == [b"timeout", b"0"]


def test_postgresql_stores_no_clear_password_and_drops_one_that_it_has(
    database, tmp_path
):
    with closing(PostgresHarness(database, small())) as harness:
        harness.open()
        harness.store.save_settings({b"requirepass": SharedSettings(b"", b"earlier")})

    with (
        ServerProcess.start(tmp_path, *store_flags(database)) as server,
        Wire(server.port) as wire,
    ):
        wire.call("CONFIG", "SET", "requirepass", "very-secret")
        server.terminate()

    with closing(PostgresHarness(database, small())) as harness:
        harness.open()
        rows = harness.store.load_settings()
    assert list(rows) == [b"user default"]
    assert b"very-secret" not in rows[b"user default"].value


def test_a_change_that_cannot_be_stored_is_refused(directory):
    directory.start()
    (directory.data / f"{STORED_USERS_FILE}.new").mkdir()

    with pytest.raises(Refused, match=r"Nothing was changed.*cannot write"):
        directory.run("old", "ACL DELUSER intern")

    directory.expect(["default old", "worker leaked", "intern intern"])


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ('{"format": 1, "rows": [["user', "is damaged; put the file back"),
        ('{"format": 1, "rows": [["user a"]]}', "is damaged; put the file back"),
        ('{"format": 2}', "later release"),
    ],
)
def test_no_server_starts_without_its_stored_users(tmp_path, text, told):
    (tmp_path / STORED_USERS_FILE).write_text(text)

    with pytest.raises(DidNotStart, match=told):
        ServerProcess.start(tmp_path)


def test_the_users_are_read_only_under_the_lock(tmp_path):
    store, other_server = JournalStore(tmp_path, Settings()), Lock(tmp_path, Disk())
    with pytest.raises(Locked):
        store.load_settings()
    other_server.release()

    with closing(store):
        store.load_settings()
        with pytest.raises(Locked):
            Lock(tmp_path, Disk())


@SLOW
def test_the_users_follow_a_split_and_a_move(directory, database):
    directory.start()
    directory.run("old", "XADD mail * a 1", *REVOKE)
    directory.node.stop()

    assert fork_server.run("shards", "grow", str(directory.data), "2").returncode == 0
    assert not (directory.data / STORED_USERS_FILE).exists()
    status, summary = directory.tool("move", directory.data, database)
    assert (status, "not moved" in summary) == (0, False)

    directory.node, directory.url, directory.shards = None, database, 2
    directory.start()
    directory.expect(AFTER_REVOKING)


@SLOW
def test_a_shard_that_restarts_alone_takes_no_edit_that_the_others_lack(directory):
    directory.shards = 2
    directory.start()
    directory.run("old", *REVOKE)
    directory.edit(">leaked", ">loaded")

    os.kill(directory.node.children()["shard 1"], signal.SIGKILL)
    until(lambda: directory.node.log.count(": serving") == 3)
    directory.expect(AFTER_REVOKING)

    directory.restart()
    directory.expect(["default new", "worker loaded"])


@SLOW
def test_a_flag_is_no_edit_after_a_shard_has_restarted_with_saved_settings(directory):
    directory.shards = 2
    directory.start()
    directory.run("old", *REVOKE, "CONFIG REWRITE")
    os.kill(directory.node.children()["shard 0"], signal.SIGKILL)
    until(lambda: directory.node.log.count(": serving") == 3)

    directory.restart()

    directory.expect(AFTER_REVOKING)

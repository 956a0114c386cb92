"""CONFIG SET and ACL, where the next owner of the data is another server."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import asyncpg
import pytest
import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from felixresp.commands.table import COMMANDS
from felixresp.commands.users.user import digest
from felixresp.commands.users.users import Users
from felixresp.config import Settings, Value
from felixresp.server.config_files.acl_file import users_of
from felixresp.server.config_files.settings_file import SettingsFile
from felixresp.server.config_files.settings_rewrite import rewrite
from felixresp.server.failover.shared_settings import load_shared_settings
from felixresp.storage.base import SharedSettings
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess, free_port
from tests.support.waiting import until

Start = Callable[..., ServerProcess]


@pytest.fixture
def start(database: str, tmp_path: Path) -> Iterator[Start]:
    """The first owns the data, the next ones stand by."""
    with ExitStack() as stack:

        def start(*flags: str) -> ServerProcess:
            words = *store_flags(database), *flags
            server = ServerProcess.start(tmp_path, *words, port=free_port())
            return stack.enter_context(server)

        yield start


def run(server: ServerProcess, *requests: str, login: str = "") -> list[Any]:
    """Replies, or the texts of errors. ``login`` is a password, or a user with one."""
    user, _, password = login.rpartition(" ")
    retry = Retry(ConstantBackoff(0.05), 300)  # Another server may have to take over.
    replies: list[Any] = []
    with redis.Redis(
        port=server.port,
        username=user or None,
        password=password or None,
        decode_responses=True,
        retry=retry,
    ) as client:
        for request in requests:
            try:
                replies.append(client.execute_command(*request.split()))
            except redis.ResponseError as error:
                replies.append(str(error))
    return replies


def setting(server: ServerProcess, name: str, login: str = "") -> str:
    (reply,) = run(server, f"CONFIG GET {name}", login=login)
    return str(reply[name])


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_what_was_set_is_there_on_the_next_owner(
    number: signal.Signals, start: Start
) -> None:
    owner, other = start("--requirepass", "old"), start("--requirepass", "old")
    replies = run(
        owner,
        "CONFIG SET timeout 77 group-max-attempts 9",
        "ACL SETUSER worker on >pw ~jobs +@consume +ping",
        "ACL SETUSER gone on",
        "ACL DELUSER gone",
        "CONFIG SET requirepass new",
        "ACL LIST",
        login="old",
    )
    assert replies[:5] == ["OK", "OK", "OK", 1, "OK"]

    owner.process.send_signal(number)
    # After SIGTERM the primary goes on answering until its standby is up to date.
    until(lambda: other.logged("ready on"))

    assert run(other, "PING", "ACL LIST", login="new") == [True, replies[-1]]
    assert run(other, "PING", login="worker pw") == [True]
    found = [
        setting(other, name, "new")
        for name in ("timeout", "group-max-attempts", "requirepass")
    ]
    assert found == ["77", "9", ""]  # Only the hash of the password is stored.
    assert not any("new" in line for line in [*owner.lines, *other.lines])


@pytest.mark.slow
def test_claims_come_back_as_the_settings_of_run_time_say(start: Start) -> None:
    owner, other = start(), start()
    run(
        owner,
        "CONFIG SET group-durable-claims yes",
        "XGROUP CREATE s g $ MKSTREAM",
        "XADD s 1-1 f v",
        "XREADGROUP GROUP g c STREAMS s >",
    )

    owner.kill()

    assert run(other, "XREADGROUP GROUP g d STREAMS s >") == [[]]


@pytest.mark.slow
def test_a_flag_that_changed_since_wins(start: Start) -> None:
    owner = start("--timeout", "5", "--requirepass", "first")
    run(
        owner,
        "CONFIG SET timeout 6 tcp-keepalive 7 requirepass second",
        "ACL SETUSER worker on >pw +@all",
        login="first",
    )
    owner.terminate()

    changed = start("--timeout", "8", "--requirepass", "third")
    found = (
        setting(changed, "timeout", "third"),
        setting(changed, "tcp-keepalive", "third"),
    )
    assert found == ("8", "7")
    assert run(changed, "PING", login="worker pw") == [True]
    told = [line for line in changed.lines if "set at run time" in line]
    assert len(told) == 2  # the second is the default user
    assert not any(word in line for line in told for word in ("second", "third"))
    changed.terminate()

    before = start("--timeout", "5", "--requirepass", "first")
    assert setting(before, "timeout", "first") == "5"
    assert setting(before, "tcp-keepalive", "first") == "7"


@pytest.mark.slow
def test_what_is_as_at_the_start_again_beats_no_later_flag(start: Start) -> None:
    owner = start()
    run(owner, "CONFIG SET timeout 6", "CONFIG SET timeout 0")
    owner.terminate()

    changed = start("--timeout", "8")

    assert setting(changed, "timeout") == "8"
    assert not any("run time" in line for line in changed.lines)


@pytest.mark.slow
def test_users_of_an_acl_file_that_changed_since_are_those_of_the_file(
    start: Start, tmp_path: Path
) -> None:
    file = tmp_path / "users.acl"
    file.write_text("user a on nopass +ping\nuser b on nopass +ping\n")
    owner = start("--aclfile", "users.acl")
    run(owner, "ACL SETUSER a +get", "ACL SETUSER b +get", "ACL SETUSER c +get")
    owner.kill()
    file.write_text("user a on nopass +echo\nuser b on nopass +ping\n")

    following = start("--aclfile", "users.acl")

    (found,) = run(following, "ACL LIST")
    rights = {line.split()[1]: line.partition("-@all ")[2] for line in found}
    assert rights == {
        "a": "+echo",
        "b": "+ping +get",
        "c": "+get",
        "default": "",
    }


@pytest.mark.slow
def test_what_postgresql_does_not_answer_is_refused_and_changes_nothing(
    database: str, start: Start
) -> None:
    owner, other = start("--requirepass", "old"), start("--requirepass", "old")
    run(owner, "CONFIG SET timeout 5", "ACL SETUSER worker on", login="old")
    requests = (
        "CONFIG SET timeout 6 tcp-keepalive 6 requirepass new",
        "CONFIG SET requirepass new",
        "ACL SETUSER default >new",
        "ACL SETUSER another on",
        "ACL DELUSER worker",
    )
    (users,) = run(owner, "ACL LIST", login="old")

    with locked(database, "felixresp.setting"):
        refused = run(owner, *requests, login="old")
        found = state(owner)
    # Nothing else is kept until that is undone.
    until(lambda: run(owner, "CONFIG SET group-max-attempts 7", login="old") == ["OK"])
    owner.kill()

    assert all("Nothing was changed" in reply for reply in refused)
    assert found == ["5", "60", "5", users]
    assert state(other) == ["5", "60", "7", users]


def test_what_this_release_does_not_know_is_left_to_one_that_does(
    harness: PostgresHarness, capsys: pytest.CaptureFixture[str]
) -> None:
    newer: dict[bytes, SharedSettings | None] = {
        b"colour": SharedSettings(b"red", b"blue"),
        b"timeout": SharedSettings(b"0", b"never"),
        b"user worker": SharedSettings(b"", b"user worker on colour=red +paint"),
    }
    harness.store.save_settings(newer)
    settings, users = begin(harness)

    assert (settings.timeout, users.names()) == (0, [b"default"])
    assert harness.store.load_settings() == newer
    told = capsys.readouterr().err
    assert all(name.decode() in told for name in newer)


def test_a_setting_that_changes_another_leaves_the_flag_of_that(
    harness: PostgresHarness,
) -> None:
    settings = Settings()
    keep = load_shared_settings(harness.store, settings, Users(COMMANDS, settings))
    keep({"client-output-buffer-bytes": "1mb"})

    same, _ = begin(harness)
    changed, _ = begin(harness, client_output_buffer_limit="pubsub 7 7 7")

    assert "pubsub 1048576 0 0" in same.client_output_buffer_limit
    assert changed.client_output_buffer_bytes == 2**20
    assert "pubsub 7 7 7" in changed.client_output_buffer_limit


def begin(
    harness: PostgresHarness, shard_id: int | None = None, **flags: Value
) -> tuple[Settings, Users]:
    settings = Settings(**flags)
    users = Users(COMMANDS, settings)
    load_shared_settings(harness.store, settings, users, shard_id)
    return settings, users


@pytest.fixture
def harness(database: str) -> Iterator[PostgresHarness]:
    harness = PostgresHarness(database, small())
    harness.open()
    yield harness
    harness.close()


def test_the_version_of_a_shards_users_is_kept_with_them(
    harness: PostgresHarness,
) -> None:
    _, users = begin(harness, shard_id=1)
    users.version = 7
    users.change(b"ann", [b"on"])

    _, users = begin(harness, shard_id=1)

    assert (users.version, users.names()) == (7, [b"ann", b"default"])


PASSWORDS = "old", "saved", "newer", "other"


class Host:
    """A server's file, which has ``requirepass``, and its takeovers."""

    def __init__(self, harness: PostgresHarness, file: Path, port: int) -> None:
        self.file, self._store, self._port = file, harness.store, port
        file.write_text("requirepass old\n")

    def take_over(self) -> str:
        """The password that holds then."""
        self._store.port, self._settings = self._port, Settings()
        SettingsFile(self._settings).read(str(self.file))
        self._users = users_of(self._settings)
        self._keep = load_shared_settings(self._store, self._settings, self._users)
        self._store.port = 0
        (hashed,) = self._users.default.passwords
        return next(each for each in PASSWORDS if digest(each.encode()) == hashed)

    def set(self, password: str) -> None:
        self._keep({"requirepass": password})
        self._settings.set("requirepass", password)
        self._settings.changed.add("requirepass")
        self._users.require_password()

    def rewrite(self) -> None:
        rewrite(self._settings, self._users)


@pytest.fixture
def hosts(harness: PostgresHarness, tmp_path: Path) -> list[Host]:
    """The first is the primary, and has saved a new password."""
    first, second = (Host(harness, tmp_path / f"{port}.conf", port) for port in (1, 2))
    first.take_over()
    first.set("saved")
    first.rewrite()
    return [first, second]


def test_a_server_whose_file_lags_brings_no_old_password_back(
    hosts: list[Host],
) -> None:
    first, second = hosts
    assert [host.take_over() for host in (first, second, first)] == ["saved"] * 3

    for password in ("newer", "saved", "old"):
        first.set(password)
        assert [host.take_over() for host in (second, first)] == [password] * 2


def test_a_change_after_a_save_outlasts_a_restart(hosts: list[Host]) -> None:
    hosts[0].set("newer")

    assert [host.take_over() for host in hosts] == ["newer"] * 2


def test_the_next_primary_saves_what_an_earlier_one_has_set(hosts: list[Host]) -> None:
    hosts[1].take_over()

    hosts[1].rewrite()

    saved = Settings()
    SettingsFile(saved).read(str(hosts[1].file))
    assert list(users_of(saved).default.passwords) == [digest(b"saved")]


@pytest.mark.parametrize("edited", ["old", "other"])
def test_an_edit_of_a_saved_file_wins(hosts: list[Host], edited: str) -> None:
    hosts[0].file.write_text(f"requirepass {edited}\n")

    assert hosts[0].take_over() == edited


def state(server: ServerProcess) -> list[Any]:
    names = "timeout", "tcp-keepalive", "group-max-attempts"
    values = [setting(server, name, "old") for name in names]
    return [*values, *run(server, "ACL LIST", login="old")]


@contextmanager
def locked(url: str, table: str) -> Iterator[None]:
    """Who writes there waits."""
    with asyncio.Runner() as runner:
        connection = runner.run(asyncpg.connect(url))
        runner.run(connection.execute(f"begin; lock table {table} in share mode"))
        yield
        runner.run(connection.close())

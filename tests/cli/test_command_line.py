"""Command lines as people have them for Redis and Valkey."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from felixresp.cli.flags import read
from felixresp.commands.users.users import Users
from felixresp.config import Settings
from felixresp.server.config_files.acl_file import open_users
from tests.cli.test_cli import refusal

OPEN_DEFAULT = "user default on nopass ~* &* +@all\n"


@pytest.fixture(autouse=True)
def _directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def settings_of(line: str, **environment: str) -> Settings:
    settings = read(shlex.split(line), environment)
    assert settings is not None
    return settings


def users_of(line: str, **environment: str) -> Users:
    return open_users(settings_of(line, **environment))[0]


@pytest.mark.parametrize(
    ("line", "name", "value"),
    [
        ("--appendonly yes --save 60 1 --port 7", "port", "7"),
        (
            "--save '' --maxmemory 1gb --maxmemory-policy noeviction --port 7",
            "port",
            "7",
        ),
        ("--save --io-threads 4 --port 7", "port", "7"),
        ("--MaxClients 7", "maxclients", "7"),
        ("--port 6 --port 7", "port", "7"),
        ("'--port 7'", "port", "7"),
        ("' --port' 7", "port", "7"),
        ("'--appendonly yes --requirepass abc'", "requirepass", "abc"),
        ("""'--requirepass "a b"'""", "requirepass", "a b"),
        ("'--requirepass=a b'", "requirepass", "a b"),
        ("--requirepass -abc", "requirepass", "-abc"),
        ("--requirepass -h", "requirepass", "-h"),
        ("--requirepass --abc --port 7", "requirepass", "--abc"),
        ("--requirepass=--port", "requirepass", "--port"),
        ("--dir -data", "dir", "-data"),
        ("--bind 127.0.0.1 -::1 --port 7", "bind", "127.0.0.1 -::1"),
        ("--durability none --appendfsync always", "durability", "none"),
        ("--log-format legacy", "log-format", "text"),
    ],
)
def test_a_flag_sets_what_it_says(line: str, name: str, value: str) -> None:
    assert settings_of(line).get(name) == value


def test_flags_without_effect_are_named_once(capfd: pytest.CaptureFixture[str]) -> None:
    settings_of("--appendonly yes --save 60 1 --save 9 9 --port 7")

    assert capfd.readouterr().err.endswith("no effect: --appendonly, --save\n")


@pytest.mark.parametrize(
    "line",
    ["a.conf", "--maxmemory-policy volatile-lru", "'--maxmemory-policy Volatile-LRU'"],
)
def test_an_eviction_policy_is_a_warning(
    capfd: pytest.CaptureFixture[str], line: str
) -> None:
    Path("a.conf").write_text("maxmemory-policy volatile-lru\n")

    settings_of(f"{line} --loglevel warning")

    assert "volatile-lru has no effect: nothing is evicted" in capfd.readouterr().err


def test_a_flag_may_come_once_for_each_class() -> None:
    flag = "--client-output-buffer-limit"

    settings = settings_of(f"{flag} pubsub 3 2 1 {flag} 'normal 6 5 4'")

    assert "pubsub 3 2 1" in settings.client_output_buffer_limit
    assert "normal 6 5 4" in settings.client_output_buffer_limit


def test_include_and_user_are_flags_too() -> None:
    Path("more.conf").write_text("timeout 5\nport 6\nuser ann on >old\n")

    settings = settings_of("--port 7 --include more.conf --user ann on '>new' -@all")

    assert (settings.timeout, settings.port, settings.file) == (5, 7, "")
    users, _ = open_users(settings)
    assert users.authenticate(b"ann", b"new")
    assert not users.authenticate(b"ann", b"old")


@pytest.mark.parametrize(
    ("line", "told"),
    [
        ("--maxmemory-policy lru", "write noeviction"),
        ("--replicaof primary 6379", "delete the flag"),
        ("--rename-command FLUSHALL ''", "delete the flag"),
        ("--max-clients 5", "the nearest is --maxclients"),
        ("--tcp-keepalve 5", "the nearest is --tcp-keepalive"),
        ("--socket /run/a", "unrecognized arguments: --socket"),
        ("--requirepass --port 7", "--requirepass has no value"),
        ("--requirepass --appendonly yes", "--requirepass has no value"),
        ("--port", "--port has no value"),
        ("--save 60 1 redis.conf", "the settings file comes first"),
        ("--bind ::1 -port 7", "argument 3 is neither"),
        ("""'--requirepass "a'""", "unmatched quotes"),
    ],
)
def test_what_must_not_be_ignored_is_refused(
    capfd: pytest.CaptureFixture[str], line: str, told: str
) -> None:
    assert told in refusal(capfd, *shlex.split(line))


# --- requirepass beside a line for the default user


@pytest.mark.parametrize("rule", ["nopass", ">old"])
@pytest.mark.parametrize(
    ("flags", "environment"),
    [("--requirepass new", {}), ("", {"FELIX_REQUIREPASS": "new"})],
)
def test_a_flag_or_a_variable_wins_over_the_default_user_of_the_settings_file(
    rule: str, flags: str, environment: dict[str, str]
) -> None:
    Path("a.conf").write_text(f"user default on {rule} ~jobs +@all\n")

    users = users_of(f"a.conf {flags}", **environment)

    assert users.authenticate(b"default", b"new")
    assert not users.authenticate(b"default", b"old")
    assert b"~jobs" in bytes(users.default)


@pytest.mark.parametrize(
    ("text", "line", "environment"),
    [
        (OPEN_DEFAULT + "requirepass secret", "a", {}),
        (OPEN_DEFAULT, "--dir . --aclfile a --requirepass secret", {}),
        ("requirepass secret", "a", {"FELIX_REQUIREPASS": ""}),
        ("requirepass secret", "a --requirepass ''", {}),
        ("", "--requirepass ''", {"FELIX_REQUIREPASS": "secret"}),
        ("dir .\naclfile users.acl", "a", {"FELIX_ACLFILE": ""}),
    ],
)
def test_a_configured_password_holds(
    text: str, line: str, environment: dict[str, str]
) -> None:
    Path("a").write_text(text)
    Path("users.acl").write_text("user default on >secret")

    users = users_of(line, **environment)

    assert not users.default.open
    assert users.authenticate(b"default", b"secret")


def test_an_empty_variable_does_not_choose_another_store() -> None:
    Path("a").write_text("store postgresql://felix@db/queues")

    assert settings_of("a", FELIX_STORE="").store == "postgresql://felix@db/queues"

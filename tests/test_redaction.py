"""However a password is mistyped, no message has it."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from felixresp.cli.flags import read
from felixresp.commands.table import COMMANDS
from felixresp.commands.users.users import BadUsersFile, Users
from felixresp.config import Settings
from felixresp.redaction import has_misplaced_password
from felixresp.server.config_files.acl_file import UsersFileError, open_users
from felixresp.storage.base import StoreError
from felixresp.storage.stores import choose_store
from tests.cli.test_cli import refusal


@pytest.mark.parametrize(
    "line",
    [
        "'--requirepas hunter2'",
        "--requirepas=hunter2",
        "--requirepass:hunter2",
        "--requirepasshunter2",
        "--requirepasshunter2 x",
        "--passwordhunter2",
        "-ahunter2",
        "-a hunter2",
        "--requirepass my --hunter2",
        "--requirepass my --key-hunter2",
        "--requirepass my -hunter2",
        "--user ann '>my' -hunter2",
        "--demo=hunter2",
        "requirepass=hunter2",
        "'redis-server --requirepass hunter2'",
        "\u2014requirepass=hunter2",
        "postgresql://ann:hunter2@db/jobs",
        "--include postgresql://ann:hunter2@db/jobs",
        "--bind ::1 requirepass hunter2",
        "--bind ::1 \u2013requirepass hunter2",
        "--bind ::1 -a hunter2",
        "--bind ann:hunter2@localhost",
        "--appendonly 'yes --requirepass hunter2'",
        "--appendonly yes -requirepass hunter2",
        "'--dir=data --requirepass hunter2'",
        "--dir postgresql:/ann:hunter2@db/jobs",
        "--dir 'host=db password=hunter2'",
        "--aclfile 'user ann on >hunter2'",
        "--masterauth hunter2",
    ],
)
def test_on_the_command_line(capfd: pytest.CaptureFixture[str], line: str) -> None:
    assert "hunter2" not in refusal(capfd, *shlex.split(line))


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("FELIX_PORT", "tcp://:hunter2@localhost:6379"),
        ("FELIX_PORT", "tcp://localhost:6379?auth=hunter2"),
        ("FELIX_DIR", "data FELIX_REQUIREPASS=hunter2"),
        ("FELIX_BIND", "redis://:hunter2@localhost"),
    ],
)
def test_in_a_variable(
    capfd: pytest.CaptureFixture[str], name: str, value: str
) -> None:
    said = refusal(capfd, **{name: value})

    assert name in said
    assert "hunter2" not in said


@pytest.mark.parametrize("between", [" ", ":", ""])
def test_in_the_name_of_a_variable(
    capfd: pytest.CaptureFixture[str], between: str
) -> None:
    read([], {f"FELIX_REQUIREPASS{between}hunter2": ""})

    said = capfd.readouterr().err
    assert "the nearest is FELIX_REQUIREPASS" in said
    assert "hunter2" not in said


@pytest.mark.parametrize(
    "text",
    [
        "hunter2",
        "hunter2==",
        "hunter2:x",
        "requirepass\nhunter2 x",
        "requirepasshunter2",
        '"requirepass hunter2"',
        "user ann on\n  >hunter2 ~*",
        'user "ann\\t>hunter2" on',
        "bind ::1 requirepass hunter2",
        "appendonly yes requirepass hunter2",
        "include postgresql://ann:hunter2@db/jobs",
    ],
)
def test_in_the_settings_file(
    capfd: pytest.CaptureFixture[str], tmp_path: Path, text: str
) -> None:
    path = tmp_path / "a.conf"
    path.write_text(text)

    said = refusal(capfd, str(path))

    assert "a.conf:" in said
    assert "hunter2" not in said.replace(str(path), "")


ACL_MISTAKES = [
    "user ann\t>hunter2 on",
    "user ann>hunter2\nuser ann>hunter2",
    "user ann on >my -hunter2",
    "user ann on (+nosuch >hunter2)",
]


@pytest.mark.parametrize("text", [*ACL_MISTAKES, "user ann on +hunter2"])
def test_in_the_acl_file_at_the_start(tmp_path: Path, text: str) -> None:
    (tmp_path / "users.acl").write_text(text)

    with pytest.raises(UsersFileError) as refused:
        open_users(Settings(dir=str(tmp_path), aclfile="users.acl"))

    assert "hunter2" not in str(refused.value)


@pytest.mark.parametrize("text", ACL_MISTAKES)
def test_in_the_reply_to_acl_load(text: str) -> None:
    with pytest.raises(BadUsersFile) as refused:
        Users(COMMANDS, Settings()).load(text.encode(), b"users.acl")

    assert b"hunter2" not in refused.value.text


@pytest.mark.parametrize(
    "rest",
    [
        "ann:hunter2/jobs",
        "ann:hunter2localhost:5432/jobs",
        "ann:hunter2%40localhost/jobs",
        "ann%3Ahunter2@localhost/jobs",
        "ann;hunter2@localhost/jobs",
        "ann@hunter2@localhost/jobs",
        "ann:12/hunter2@localhost/jobs",
        "ann:12?hunter2@localhost/jobs",
        "ann:12#hunter2@localhost/jobs",
        "/ann:hunter2@localhost/jobs",
        "ann@localhost/jobs&password=hunter2",
        "ann@localhost/jobs password=hunter2",
        "ann@localhost/jobs?password:hunter2=",
        "ann@localhost/jobs?application_name=a?password=hunter2",
        "ann@localhost/jobs --requirepass hunter2",
    ],
)
def test_in_the_url_of_the_store(rest: str) -> None:
    with pytest.raises(
        StoreError, match="the URL of the store cannot be read"
    ) as found:
        choose_store(Settings(store=f"postgresql://{rest}"))

    assert "hunter2" not in str(found.value)


@pytest.mark.parametrize(
    "rest",
    [
        "",
        "/jobs?host=/run/postgresql",
        "%2Frun%2Fpostgresql/jobs",
        "ann%40corp:p%40ss:;word=@a:5432,[::1]:5433,b/jobs?sslmode=require",
        "a:5432/jobs?user=ann@corp&password=p@ss=&sslpassword=x&passfile=/p",
        "ann@a/jobs@home",
    ],
)
def test_a_right_url_is_taken(rest: str) -> None:
    assert not has_misplaced_password(f"postgresql://{rest}")

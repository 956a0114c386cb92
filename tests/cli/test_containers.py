"""The commands, variables and secrets with which people start a container of Redis."""

from __future__ import annotations

import json
import re
import sys
from pathlib import Path

import pytest
from redis import AuthenticationError, Redis

from felixresp.cli.flags import read
from tests.cli.calls import Calls
from tests.cli.test_cli import refusal
from tests.shards.nodes import reserve_ports
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.wire import Wire

AWAITED = "Ready to accept connections"  # By Testcontainers for Java and Node.
URL = "postgresql://felix:tulip@db/queues"


@pytest.fixture
def secret(tmp_path: Path):
    def write(content: bytes) -> str:
        (tmp_path / "secret").write_bytes(content)
        return str(tmp_path / "secret")

    return write


@pytest.fixture(params=[0, 2], ids=["one process", "shards"])
def shard_flags(request):
    port, reservation = reserve_ports()
    with reservation:
        yield ["--shards=2", f"--redirect-port={port}"] if request.param else []


def container(tmp_path: Path, *command: str, **variables: str) -> ServerProcess:
    """Run the command as the image does, and wait as Testcontainers does."""
    port = free_port()
    variables = {"FELIX_PORT": str(port), "FELIX_DIR": f"{tmp_path}/data"} | variables
    assignments = [f"{name}={value}" for name, value in variables.items()]
    program = sys.executable, "-m", "felixresp"
    server = ServerProcess(
        ["env", *assignments, *program, *command], re.compile(AWAITED)
    )
    server.port = port
    return server


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        ["redis-server", "--requirepass", "test"],
        ["redis-server", "--requirepass test", "--save 1 1 ", "--appendonly yes"],
        ["valkey-server", "--requirepass", "test"],
    ],
)
def test_the_command_of_testcontainers(tmp_path, command):
    """The first is that of its module for Python, and the second that for Node."""
    with container(tmp_path, *command) as server:
        with Redis(HOST, server.port, password="test") as client:
            assert client.xadd("mail", {"to": "ann"})
        with pytest.raises(AuthenticationError):
            Wire(server.port)


@pytest.mark.slow
@pytest.mark.parametrize("is_json", [False, True])
def test_only_the_start_line_has_the_awaited_words(tmp_path, shard_flags, is_json):
    flags = ["--log-format=json"] if is_json else []
    with container(tmp_path, *flags, *shard_flags) as server:
        with Wire(server.port) as wire:
            assert wire.call("PING") == b"PONG"
        assert server.terminate() == 0

    (line,) = [line for line in server.lines if AWAITED in line]
    text = json.loads(line)["message"] if is_json else line
    assert re.fullmatch(rf"felixresp .* ready on .* s\. {AWAITED}\s*", text)


@pytest.mark.parametrize(
    ("content", "password"),
    [
        (b"tulip", "tulip"),
        (b"tulip\n", "tulip"),
        (b"\xef\xbb\xbftulip\r\n", "tulip"),
        (b" two words \n", " two words "),
        (b"tulip\n\n", "tulip\n"),
        (b"\xff\n", "\udcff"),
    ],
)
def test_a_secret_is_its_file_without_the_last_line_end(secret, content, password):
    variables = {"FELIX_REQUIREPASS_FILE": secret(content), "FELIX_REQUIREPASS": ""}

    assert read([], variables).requirepass == password


def test_the_store_comes_from_a_file_without_a_warning(secret, capfd):
    assert read([], {"FELIX_STORE_FILE": secret(f"{URL}\n".encode())}).store == URL
    assert capfd.readouterr().err == ""


def test_a_flag_overrides_the_file_and_an_empty_variable_names_none(secret):
    variables = {"FELIX_REQUIREPASS_FILE": secret(b"tulip"), "FELIX_STORE_FILE": ""}

    assert read(["--requirepass", "rose"], variables).requirepass == "rose"


@pytest.mark.parametrize("variable", ["FELIX_REQUIREPASS_FILE", "FELIX_STORE_FILE"])
@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (None, "No such file"),
        (b"", "is empty"),
        (b"\n", "is empty"),
        ("tulip".encode("utf-16"), "not UTF-8"),
        (b"tulip" * 20_000, "too large"),
    ],
    ids=["missing", "empty", "a line end", "UTF-16", "large"],
)
def test_a_bad_file_stops_the_start(secret, capfd, variable, content, reason):
    path = "tulip" if content is None else secret(content)

    said = refusal(capfd, **{variable: path})

    assert f"{variable}: " in said
    assert reason in said
    assert "tulip" not in said


@pytest.mark.parametrize("variable", ["FELIX_REQUIREPASS", "FELIX_STORE"])
def test_both_forms_stop_the_start(secret, capfd, variable):
    said = refusal(capfd, **{variable: "a", f"{variable}_FILE": secret(b"b")})

    assert f"both {variable} and {variable}_FILE are set" in said


@pytest.mark.parametrize(
    "variable", ["FELIX_PASSWORD_FILE", "FELIX_ROOT_PASSWORD_FILE"]
)
def test_another_variable_for_a_password_file_stops_the_start(secret, capfd, variable):
    said = refusal(capfd, **{variable: secret(b"tulip")})

    assert f"{variable} is no setting; use FELIX_REQUIREPASS_FILE" in said
    assert "has no effect" not in said


@pytest.mark.slow
def test_the_server_and_its_tools_share_the_file(tmp_path, secret, shard_flags):
    variables = {"FELIX_REQUIREPASS_FILE": secret(b"tulip\n")}
    with container(tmp_path, *shard_flags, **variables) as server:
        call = Calls(server.url)
        assert "FELIXRESP_PASSWORD" in call("queues").stderr

        del call.environment["FELIXRESP_URL"]
        call.environment |= variables | {"FELIX_PORT": str(server.port)}
        assert call.lines("queues")[0].startswith("No queues yet")
        assert call("backup", str(tmp_path / "backup")).returncode == 0

        (tmp_path / "secret").unlink()
        assert "FELIX_REQUIREPASS_FILE: No such file" in call("queues").stderr


@pytest.mark.parametrize("value", ["", " "])
@pytest.mark.parametrize("name", ["dir", "bind"])
def test_an_empty_dir_or_bind_is_refused(tmp_path, capfd, name, value):
    variable, file = f"FELIX_{name.upper()}", tmp_path / "felixresp.conf"
    file.write_text(f'{name} "{value}"\n')

    assert f"{variable}: it is empty" in refusal(capfd, **{variable: value})
    assert f"--{name}: it is empty" in refusal(capfd, f"--{name}", value)
    assert f":1: {name}: it is empty" in refusal(capfd, str(file))


@pytest.mark.parametrize(
    ("word", "hint"),
    [
        ("serve", "felixresp without a command starts the server"),
        ("start", "felixresp without a command starts the server"),
        ("queus", "the nearest command is queues"),
    ],
)
def test_a_word_that_is_no_command(capfd, word, hint):
    assert f"a settings file; {hint}, and" in refusal(capfd, word, "--port", "0")

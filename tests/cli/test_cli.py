"""The command line, the environment, signals and standard files of the program."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from runpy import run_path
from shutil import copy

import pytest

import felixresp
from felixresp.cli import main
from felixresp.cli.flags import read, unknown_variables
from felixresp.cli.subcommands import SUBCOMMANDS
from felixresp.config import SETTINGS
from tests.support.needs import PID_NAMESPACE, needs
from tests.support.server_process import ADDRESS, ServerProcess
from tests.support.wire import Wire

LINK = "tcp://10.0.0.1:6379"
OF_A_SERVICE = {
    "FELIX_SERVICE_HOST": "10.0.0.1",
    "FELIX_SERVICE_PORT": "6379",
    "FELIX_SERVICE_PORT_REDIS": "6379",
    "FELIX_PORT_6379_TCP": LINK,
    "FELIX_PORT_6379_TCP_PROTO": "tcp",
    "FELIX_PORT_6379_TCP_PORT": "6379",
    "FELIX_PORT_6379_TCP_ADDR": "10.0.0.1",
    "FELIX_WEB_SERVICE_HOST": "10.0.0.1",
    "FELIX_WEB_PORT": LINK,
}
# The import of a module is when the signal comes.
INTERRUPTED = """
import os, signal, sys
from felixresp.cli import main
class Interrupt:
    def find_spec(self, name, *_):
        if name == sys.argv[1]:
            os.kill(os.getpid(), signal.SIGINT)
sys.meta_path.insert(0, Interrupt())
main(["--port", "0", "--dir", sys.argv[2]])
"""
# The first process of a container, to which the kernel sends only what it handles.
INTERRUPTED_AT_THE_END = """
import os, signal, sys
from felixresp.cli import main
status = main(sys.argv[1:])
os.kill(os.getpid(), signal.SIGINT)
sys.exit(status)
"""


@pytest.fixture
def _signals() -> Iterator[None]:
    """They are as before afterwards: the program has this process for itself."""
    numbers = signal.SIGINT, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2
    before = [signal.getsignal(number) for number in numbers]
    yield
    for number, handler in zip(numbers, before, strict=True):
        signal.signal(number, handler)


def refusal(capfd: pytest.CaptureFixture[str], *flags: str, **environment: str) -> str:
    """What a wrong call is told."""
    with pytest.raises(SystemExit) as ended:
        read(flags, environment)
    assert ended.value.code == 2
    return capfd.readouterr().err


# --- signals


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2])
def test_a_closed_terminal_and_log_rotation_do_not_end_it(
    tmp_path: Path, number: signal.Signals
) -> None:
    with ServerProcess.start(tmp_path) as server:
        server.process.send_signal(number)

        with Wire(server.port) as wire:
            assert wire.call("PING") == b"PONG"
        assert server.terminate() == 0


@pytest.mark.parametrize("module", ["felixresp.cli.flags", "felixresp.app", "lmdb"])
@pytest.mark.slow
def test_ctrl_c_while_it_loads_ends_it_in_silence(tmp_path: Path, module: str) -> None:
    command = [sys.executable, "-c", INTERRUPTED, module, str(tmp_path)]

    ended = subprocess.run(command, capture_output=True, check=False)

    assert (ended.returncode, ended.stderr) == (-signal.SIGINT, b"")


@needs("user namespaces")
@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM"])
@pytest.mark.slow
def test_a_container_can_be_stopped_while_it_loads(tmp_path: Path, name: str) -> None:
    script = INTERRUPTED.replace("SIGINT", name)
    command = [*PID_NAMESPACE, sys.executable, "-c", script, "lmdb", str(tmp_path)]

    ended = subprocess.run(command, capture_output=True, check=False, timeout=60)

    assert ended.returncode == 128 + getattr(signal, name)
    assert ended.stderr == b""


@pytest.mark.slow
def test_ctrl_c_after_the_stop_is_too_late_to_disturb(tmp_path: Path) -> None:
    command = [sys.executable, "-c", INTERRUPTED_AT_THE_END]
    flags = ["--port", "0", "--dir", str(tmp_path)]
    with ServerProcess([*command, *flags], ADDRESS) as server:
        assert server.terminate() == 0
        assert not any("Traceback" in line for line in server.lines)


@pytest.mark.parametrize(
    ("place", "way"),
    [
        ("checkout", "pip install . and start felixresp"),
        ("installed", "install it again with a C compiler and without FELIX_CORE"),
    ],
)
def test_plain_python_says_what_brings_the_compiled_core(
    tmp_path: Path, place: str, way: str
) -> None:
    source = tmp_path / "felixresp" / "build_info.py"
    source.parent.mkdir()
    copy(Path(felixresp.__file__).with_name("build_info.py"), source)
    if place == "checkout":
        (tmp_path / "setup.py").touch()

    told = run_path(str(source))["name_and_remedy"]()

    assert told.startswith(f"plain Python; for the compiled core: {way}")


def test_help_names_every_setting(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        read(["--help"], {})

    words = re.findall(r"[\w-]+", capsys.readouterr().out)
    assert {name for name in SETTINGS if {name, f"--{name}"}.isdisjoint(words)} == set()


@pytest.mark.parametrize(
    ("ask", "asked"),
    [
        (lambda server: server.process.send_signal(signal.SIGINT), "SIGINT"),
        (lambda server: server.process.send_signal(signal.SIGTERM), "SIGTERM"),
        (lambda server: Wire(server.port).send("SHUTDOWN"), r"SHUTDOWN from 127\.0.*"),
    ],
)
def test_an_orderly_stop_is_logged_with_who_asked_for_it(
    tmp_path: Path, ask: Callable[[ServerProcess], None], asked: str
) -> None:
    with ServerProcess.start(tmp_path) as server:
        ask(server)
        assert server.process.wait() == 0
        server.terminate()

        ready, *log = server.lines
        assert re.match(
            rf"felixresp \S+ \(.+\) ready on 127.0.0.1:{server.port}, ", ready
        )
        assert len(log) == 2
        assert re.fullmatch(rf"\S+Z info felixresp: {asked} asks for a stop", log[0])
        assert re.fullmatch(r"\S+Z info felixresp: stopped in \d+\.\d\d s", log[1])


# --- standard files


@pytest.mark.parametrize("closed", ["2>/dev/full", "2>&-", "2>&- <&-"])
@pytest.mark.slow
def test_a_log_that_takes_nothing_does_not_end_it(tmp_path: Path, closed: str) -> None:
    shell = ["sh", "-c", f'exec "$@" {closed}', "sh"]
    with ServerProcess.start(tmp_path, wrapper=shell) as server:
        with Wire(server.port) as wire:
            wire.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
            wire.call("XAUTOCLAIM", "s", "g", "w", 600_000, 0)  # The log has a line.

            assert wire.call("PING") == b"PONG"
        assert server.terminate() == 0


# --- flags


@pytest.mark.parametrize(
    ("flags", "name", "value"),
    [
        (("--durability", "interval", "100"), "durability", "interval 100"),
        (("--durability", "interval 100"), "durability", "interval 100"),
        (("--durability=interval 100",), "durability", "interval 100"),
        (("--bind", "127.0.0.1", "::1", "--port", "7"), "bind", "127.0.0.1 ::1"),
        (("--group-backoff", "linear", "5", "90"), "group-backoff", "linear 5 90"),
        (("--group-lapse-backoff", "fixed", "5"), "group-lapse-backoff", "fixed 5"),
        (("--group-disconnect-grace-ms", "-1"), "group-disconnect-grace-ms", "-1"),
    ],
)
def test_a_value_of_several_words_needs_no_quotes(
    flags: tuple[str, ...], name: str, value: str
) -> None:
    settings = read(flags, {})

    assert settings is not None
    assert settings.get(name) == value


def test_a_command_with_a_typing_error_is_no_file(
    capfd: pytest.CaptureFixture[str],
) -> None:
    assert "the nearest command is queues" in refusal(capfd, "quues")
    assert "command" not in refusal(capfd, "quues.conf")


@pytest.mark.parametrize("line", ["worker", "worker app:main", "dead-letters --json"])
def test_an_unknown_command_is_told_the_commands(
    capfd: pytest.CaptureFixture[str], line: str
) -> None:
    said = refusal(capfd, *line.split())

    assert (
        f"{line.split(maxsplit=1)[0]} is neither a command nor a settings file" in said
    )
    assert ", ".join(SUBCOMMANDS) in said


@pytest.mark.usefixtures("_signals")
@pytest.mark.parametrize("command", ["", "ping", "restore", "dead list", "help"])
def test_the_help_command_prints_the_same_as_the_flag(
    capsys: pytest.CaptureFixture[str], command: str
) -> None:
    def output(*argv: str) -> str:
        with pytest.raises(SystemExit) as ended:
            sys.exit(main(argv))
        assert ended.value.code == 0
        return capsys.readouterr().out

    text = output("help", *command.split())

    assert text.startswith(f"usage: felixresp {command}")
    assert text == output(*command.split(), "--help")


def test_a_mistyped_flag_is_told_the_nearest_one_and_no_value(
    capfd: pytest.CaptureFixture[str],
) -> None:
    said = refusal(capfd, "--requirepas", "secret")

    assert "unrecognized arguments: --requirepas; the nearest is --requirepass" in said
    assert "secret" not in said


def test_a_word_without_a_flag_is_not_repeated(
    capfd: pytest.CaptureFixture[str],
) -> None:
    said = refusal(capfd, "--requirepass", "my", "secret")

    assert "needs quotes" in said
    assert "secret" not in said


# --- the environment


def test_a_flag_wins_over_a_variable_that_cannot_be_read() -> None:
    variables = {"FELIX_PORT": LINK, "FELIX_MAXCLIENTS": "many", "FELIX_TIMEOUT": "5"}

    settings = read(["--port", "7000", "--maxclients", "9"], variables)

    assert settings is not None
    assert (settings.port, settings.maxclients, settings.timeout) == (7000, 9, 5)


def test_a_variable_of_kubernetes_is_named_as_the_cause(
    capfd: pytest.CaptureFixture[str],
) -> None:
    said = refusal(capfd, FELIX_PORT=LINK)

    assert f"FELIX_PORT: {LINK} is the address of a service" in said
    assert "pass --port, or set enableServiceLinks: false" in said


def test_a_wrong_variable_is_told_the_next_step(
    capfd: pytest.CaptureFixture[str],
) -> None:
    said = refusal(capfd, FELIX_GROUP_MAX_ATTEMPTS="three")

    assert "FELIX_GROUP_MAX_ATTEMPTS: argument couldn't be parsed" in said
    assert "correct the variable or pass --group-max-attempts" in said


@pytest.mark.parametrize(
    ("name", "nearest"),
    [
        ("FELIX_GROUP_MAX_ATEMPTS", "FELIX_GROUP_MAX_ATTEMPTS"),
        ("FELIX_MAX_CLIENTS", "FELIX_MAXCLIENTS"),
        ("felix_port", "FELIX_PORT"),
        ("FELIX_URL", "FELIXRESP_URL, which the tools or workers read"),
        ("FELIX_PASSWORD", "FELIX_REQUIREPASS, or for the tools FELIXRESP_PASSWORD"),
    ],
)
def test_a_mistyped_variable_is_told_the_nearest_one(
    capfd: pytest.CaptureFixture[str], name: str, nearest: str
) -> None:
    assert read([], {name: "3"}) is not None

    line = f"warning felixresp: {name} is no setting and has no effect; the nearest is"
    assert f"{line} {nearest}\n" in capfd.readouterr().err


def test_what_is_no_typing_mistake_is_not_mentioned() -> None:
    settings = {"FELIX_DIR": "data", "FELIX_DURABLE_STORAGE_DIR": "data"}
    others = {"FELIX_CORE": "python", "FELIXIBLE": "1", "PATH": "/bin"}

    assert not list(unknown_variables(OF_A_SERVICE | settings | others))


def test_the_own_variable_of_a_setting_wins_over_the_shared_one() -> None:
    settings = read([], {"FELIX_DIR": "own", "FELIX_DURABLE_STORAGE_DIR": "shared"})

    assert settings is not None
    assert settings.dir == "own"

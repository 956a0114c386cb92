"""At their own port, clients of Redis Sentinel find what they know from it."""

from __future__ import annotations

import re
import signal
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from conformance.servers import authority
from felixresp.server.failover.sentinel_subscribers import SentinelSubscribers
from tests.server.running import read_to_end
from tests.support.needs import REFERENCE_REDIS, require
from tests.support.postgresql import store_flags
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import until
from tests.support.wire import Lost, Refused, Wire, named

MASTER, CHANNEL = "mymaster", "+switch-master"


class Server(NamedTuple):
    process: ServerProcess
    sentinel_port: int

    @property
    def port(self) -> int:
        return self.process.port


def start_server(stack: ExitStack, directory: Path, *flags: str) -> Server:
    number = free_port()
    flags = f"--sentinel-port={number}", *flags
    process = ServerProcess.start(directory, *flags, port=free_port())
    return Server(stack.enter_context(process), number)


@pytest.fixture
def start(database: str, tmp_path: Path) -> Iterator[Callable[[], Server]]:
    """The first owns the data, the next ones stand by."""
    with ExitStack() as stack:
        yield lambda: start_server(stack, tmp_path, *store_flags(database))


@pytest.fixture
def alone(tmp_path: Path) -> Iterator[Server]:
    with ExitStack() as stack:
        yield start_server(stack, tmp_path / "data")


@pytest.fixture
def real(tmp_path: Path) -> Iterator[int]:
    """The port of a real Sentinel. It and another one watch a master of their own."""
    require(REFERENCE_REDIS)
    with ExitStack() as stack:
        master = stack.enter_context(ServerProcess.start_redis(tmp_path))
        ports = free_port(), free_port()
        for port in ports:
            file = tmp_path / f"{port}.conf"
            watch = f"sentinel monitor {MASTER} {HOST} {master.port} 1"
            file.write_text(f"bind {HOST}\nport {port}\ndir {tmp_path}\n{watch}\n")
            command = [str(authority()), str(file), "--sentinel"]
            stack.enter_context(ServerProcess(command, re.compile(r"\+monitor master")))
        with Wire(ports[0]) as wire:
            until(lambda: wire.call("SENTINEL", "SENTINELS", MASTER))
        yield ports[0]


def form(reply: Any) -> Any:
    """A reply without what differs from one Sentinel to another."""
    if isinstance(reply, list) and reply[:1] == [b"name"]:
        return list(named(reply))
    if isinstance(reply, list):
        return [form(item) for item in reply]
    text = reply.decode() if isinstance(reply, bytes) else reply
    return re.sub(r"^([0-9a-f]{40}|\d+)$", "*", text) if text else text


def ask(wire: Wire, *words: str) -> Any:
    try:
        return form(wire.call("SENTINEL", *words))
    except Refused as error:
        return str(error)


@pytest.mark.slow
@pytest.mark.parametrize("name", [MASTER, "another"])
def test_answers_have_the_form_of_a_real_sentinels(
    name: str, real: int, alone: Server
) -> None:
    questions = [("MASTERS",), ("myid",), ("MASTER",), ("NONE",), ()]
    verbs = "MASTER", "GET-MASTER-ADDR-BY-NAME", "REPLICAS", "SLAVES", "SENTINELS"
    questions += [(verb, name) for verb in verbs]

    with Wire(real) as wire:
        expected = [ask(wire, *words) for words in questions]
    with Wire(alone.sentinel_port) as wire:
        found = [ask(wire, *words) for words in questions]

    assert found == expected


def behaviour(port: int) -> dict[str, Any]:
    """What clients and monitors see, without what differs between two Sentinels."""
    seen = {}
    with Wire(port) as wire:
        for command in (
            *("ROLE", "PING", "INFO replication", "INFO keyspace", "PUBLISH a b"),
            *("GET k", "SET k v", "XADD s * f v", "XACK s g 1-1", "FLUSHALL", "MULTI"),
            *("SELECT 1", "CONFIG GET port", "COMMAND INFO get", "COMMAND DOCS get"),
        ):
            try:
                seen[command] = wire.call(*command.split())
            except Refused as error:
                seen[command] = str(error)
        for words in ((), ("everything",), ("sentinel", "cpu")):
            seen[words] = re.findall(rb"# \w+", wire.call("INFO", *words))
        section = wire.call("INFO", "sentinel")
        seen["section"] = re.sub(rb":\d+,|sentinels=\d+", b"*", section)
        seen["hello"] = list(named(wire.call("HELLO", 2)))
        seen["commands"] = {row[0] for row in wire.call("COMMAND")} - {
            b"quit",
            b"reset",
        }
        assert b"sentinel" in wire.call("COMMAND", "DOCS")
        assert b"tcp_port:%d\r\n" % port in wire.call("INFO", "server")
    return seen


@pytest.mark.slow
def test_primary_and_standby_answer_other_commands_as_a_real_sentinel(
    real: int, start: Callable[[], Server]
) -> None:
    primary, standby = start(), start()
    with Wire(standby.sentinel_port) as wire:
        master = f"address={HOST}:{primary.port},slaves=0,sentinels=2".encode()
        until(lambda: master in wire.call("INFO"))

    assert behaviour(primary.sentinel_port) == behaviour(real)
    assert behaviour(standby.sentinel_port) == behaviour(real)


def test_no_data_is_reached_at_the_port(alone: Server) -> None:
    with Wire(alone.sentinel_port) as wire:
        for before in ("PING", "RESET", "CLIENT NO-TOUCH OFF", "CLIENT TRACKING OFF"):
            wire.call(*before.split())
            with pytest.raises(Refused, match="unknown command 'XADD'"):
                wire.call("XADD", "s", "*", "f", "v")


def test_at_the_plain_port_nobody_takes_it_for_a_sentinel(alone: Server) -> None:
    with Wire(alone.port) as wire, pytest.raises(Refused, match="unknown command"):
        wire.call("SENTINEL", "MASTERS")


def test_it_says_that_it_is_a_sentinel(alone: Server) -> None:
    with Wire(alone.sentinel_port) as wire:
        assert b"redis_mode:sentinel\r\n" in wire.call("INFO", "server")
        assert named(wire.call("HELLO", 2))["mode"] == b"sentinel"


@pytest.mark.slow
def test_every_server_names_the_owner_and_all_that_live(
    start: Callable[[], Server],
) -> None:
    servers = start(), start()
    owner = [HOST.encode(), b"%d" % servers[0].port]
    ports = {b"%d" % server.sentinel_port for server in servers}

    for server in servers:
        with Wire(server.sentinel_port) as wire:
            until(lambda: len(wire.call("SENTINEL", "SENTINELS", MASTER)) == 2)
            told = wire.call("SENTINEL", "SENTINELS", MASTER)
            state = named(wire.call("SENTINEL", "MASTER", MASTER))

            assert wire.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER) == owner
            assert {named(each)["port"] for each in told} == ports
            own = {named(each)["port"]: named(each)["runid"] for each in told}
            assert wire.call("SENTINEL", "MYID") == own[b"%d" % server.sentinel_port]
            assert state["num-other-sentinels"] == b"1"
            assert wire.call("SENTINEL", "CKQUORUM", MASTER).startswith(b"OK 2 ")


def test_without_another_server_nobody_could_take_over(alone: Server) -> None:
    with Wire(alone.sentinel_port) as wire, pytest.raises(Refused, match="NOQUORUM 1"):
        wire.call("SENTINEL", "CKQUORUM", MASTER)


def test_whoever_has_signed_in_may_ask(tmp_path: Path) -> None:
    question = b"SENTINEL GET-MASTER-ADDR-BY-NAME mymaster\r\n"
    with ExitStack() as stack:
        server = start_server(stack, tmp_path, "--requirepass=pw")
        sock = stack.enter_context(socket.create_connection((HOST, server[1])))
        sock.sendall(question)
        refused = sock.recv(100)
        sock.sendall(b"AUTH pw\r\nACL SETUSER u on nopass\r\nAUTH u x\r\n")
        sock.sendall(question + b"QUIT\r\n")
        answered = read_to_end(sock)

    assert refused.startswith(b"-NOAUTH")
    assert answered.endswith(b"%d\r\n+OK\r\n" % server.port)


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP, signal.SIGTERM])
def test_those_that_stood_by_tell_who_listens_of_the_new_master(
    number: signal.Signals, start: Callable[[], Server]
) -> None:
    owner, *others = start(), start(), start()
    with ExitStack() as stack:
        wires = [stack.enter_context(Wire(other.sentinel_port)) for other in others]
        for wire in wires:
            wire.call("SUBSCRIBE", CHANNEL)
            wire.call("PSUBSCRIBE", "+sw*")
            wire.call("PSUBSCRIBE", "-sdown")
        owner.process.process.send_signal(number)

        heard = [(wire.read(), wire.read()) for wire in wires]
        for wire in wires:
            with pytest.raises(Lost):
                wire.read()

    old = f"{HOST} {owner.port}"
    texts = [f"{MASTER} {old} {HOST} {other.port}".encode() for other in others]
    channel = CHANNEL.encode()
    text = heard[0][0][2]
    assert text in texts
    plain, matched = [b"message", channel, text], [b"pmessage", b"+sw*", channel, text]
    assert heard == [(plain, matched)] * 2


@pytest.mark.slow
def test_clients_of_others_do_not_notice_the_end_of_one_that_stands_by(
    start: Callable[[], Server],
) -> None:
    owner, ending, other = start(), start(), start()
    with Wire(owner.port) as direct, Wire(other.port) as passed_on:
        passed_on.call("PING")
        ending.process.kill()

        for _ in range(3):
            assert direct.call("XADD", "s", "*", "n", 1)
            assert passed_on.call("XADD", "s", "*", "n", 1)


CONFIRMED = b"*3\r\n$9\r\nsubscribe\r\n$14\r\n+switch-master\r\n:1\r\n"
OLD, NEW = ("10.0.0.1", 6379), ("10.0.0.2", 6380)


def test_a_listener_is_known_however_its_answers_are_cut() -> None:
    answers = b"+OK\r\n%1\r\n$1\r\na\r\n*1\r\n$-1\r\n" + CONFIRMED.replace(b"*", b">")
    for at in range(len(answers)):
        listening = SentinelSubscribers()
        listening.read(answers[:at])
        assert not listening

        listening.read(answers[at:])

        assert listening
        told = listening.switch_master(OLD, NEW)
        assert told.startswith(b">3\r\n$7\r\nmessage\r\n$14\r\n+switch-master\r\n")
        assert told.endswith(b"\r\nmymaster 10.0.0.1 6379 10.0.0.2 6380\r\n")


@pytest.mark.parametrize(
    "answers",
    [
        b"$%d\r\n%b\r\n" % (len(CONFIRMED), CONFIRMED),
        b"*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$%d\r\n%b\r\n"
        % (len(CONFIRMED), CONFIRMED),
        b"*1\r\n" + CONFIRMED,
        CONFIRMED + CONFIRMED.replace(b"$9\r\n", b"$11\r\nun"),
        CONFIRMED + b"$5\r\nhal",  # A message would become part of this.
        CONFIRMED + b"$900000\r\n" + bytes(200_000),
    ],
)
def test_nobody_else_is_taken_for_one(answers: bytes) -> None:
    listening = SentinelSubscribers()

    listening.read(answers)

    assert not listening

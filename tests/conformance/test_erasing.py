"""The commands that take a running server erase only what they were told to."""

import pytest
from redis import Redis

from conformance import servers
from conformance.__main__ import main as compare
from conformance.golden.__main__ import main as golden
from conformance.golden.record import main as record

pytestmark = pytest.mark.long
_LIBRARY = "#!lua name=shop\nredis.register_function('one', function() return 1 end)"


@pytest.fixture(scope="module")
def ports():
    with servers.felixresp() as first, servers.felixresp() as second:
        yield first.port, second.port


@pytest.fixture
def client(ports):
    """For the second server, and a database that no URL names."""
    with Redis("127.0.0.1", ports[1], db=3) as client:
        yield client
        client.execute_command("ACL SETUSER default +@all")
        client.flushall()
        client.function_flush()


@pytest.fixture
def words(ports):
    urls = [f"--url=redis://127.0.0.1:{port}/15" for port in ports]
    return [*urls, "--only=hyperloglog", "--resp=2"]


def test_every_command_refuses_a_server_with_keys(ports, client, words, capsys):
    client.set("job", 1)
    port = str(ports[1])

    assert [compare(words), golden(["--port", port]), record([port, "2"])] == [2, 2, 2]
    assert capsys.readouterr().err.count(f"{port} has keys in database 3") == 3
    assert client.get("job") == b"1"


def test_a_server_that_hides_its_keys_is_refused(client, words):
    client.set("job", 1)
    client.execute_command("ACL SETUSER default -info")

    assert compare(words) == 2
    assert client.get("job") == b"1"


def test_a_server_with_functions_is_refused(client, words):
    client.function_load(_LIBRARY)

    assert compare(words) == 2
    assert client.fcall("one", 0) == 1


def test_a_run_leaves_no_keys_so_the_next_needs_no_flush(client, words):
    client.set("job", 1)

    assert compare([*words, "--flush"]) == 0
    assert client.info("keyspace") == {}
    assert compare(words) == 0

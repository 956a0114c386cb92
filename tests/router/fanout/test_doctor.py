"""XDOCTOR through a router says what one server would."""

import hiredis
import pytest

from felixresp.protocol.encoder import encode
from tests.router.fanout.conftest import SHARDS, keys_of_all
from tests.router.fanout.test_merges import Caller
from tests.support.wire import Refused, Wire

_FAILED = """XADD KEY 1-0 to ann
XADD KEY 2-0 to bob
XPOLL KEY workers alice
XNACK KEY workers FATAL IDS 1 1-0 REASON no"""


def failed_everywhere(caller):
    for key in (*keys_of_all("q"), *(b"mail:{%d}" % number for number in range(8))):
        caller.write(key, _FAILED)
    return caller


@pytest.mark.parametrize("resp", [2, 3])
@pytest.mark.parametrize(
    "line", ["XDOCTOR", "XDOCTOR mail", "XDOCTOR mail:{1} workers"]
)
def test_the_report_is_that_of_one_server(resp, line):
    caller = failed_everywhere(Caller(resp))
    whole = caller.whole.run(line)
    while hasattr(whole, "resume"):
        whole = whole.resume(caller.whole.context())

    assert b"dead" in caller.run(line)
    assert caller.run(line) == encode(whole, resp)


def test_a_shard_that_is_down_is_named():
    caller, reader = failed_everywhere(Caller()), hiredis.Reader()
    caller.down = {0}
    caller.is_down = caller.down.__contains__

    reader.feed(caller.run("XDOCTOR"))

    headline, missing, *_ = reader.gets()
    assert headline.startswith(b"%d of %d queues" % (SHARDS, SHARDS))
    assert b"shard 0, which is down" in missing


def test_the_plain_port_checks_the_permission_and_serves_any_database(node, client):
    for key in keys_of_all("q"):
        client.call_many(
            [line.split() for line in _FAILED.replace("KEY", key.decode()).splitlines()]
        )
    client.call("ACL", "SETUSER", "doctor", "reset", "on", "nopass", "~*", "+xoverview")
    with Wire(node.port) as user:
        user.call("AUTH", "doctor", "x")
        with pytest.raises(Refused, match="xdoctor"):
            user.call("XDOCTOR")
        client.call("ACL", "SETUSER", "doctor", "+xdoctor")
        assert user.call("XDOCTOR")[0] == b"4 of 4 queues need attention"
    client.call("ACL", "DELUSER", "doctor")

    client.call("SELECT", 3)
    client.call("XGROUP", "CREATE", "mail:{0}", "workers", 0, "MKSTREAM")
    assert client.call("XDOCTOR") == [b"1 queue is healthy"]
    assert client.call("XDOCTOR", "mail")[0].startswith(b"Idle: mail:{0} workers")

"""Jobs that a worker returns unstarted, beside the last release."""

import asyncio

import pytest
import redis

from felixresp.worker.client import Client
from felixresp.worker.consumer import receipt_of
from felixresp.worker.unstarted import unstarted_nack
from tests.released.test_upgrade import last  # noqa: F401 - a fixture
from tests.support.replies import as_dict
from tests.support.server_process import ServerProcess

pytestmark = pytest.mark.slow


def return_a_job(server):
    """Return the replies to a request that has the nack among other commands."""

    async def run():
        client = Client(server.url, lambda: False)
        await client.call("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM", grace_s=10)
        await client.call("XADD", "s", "1-0", "f", "v", grace_s=10)
        (entry,) = await client.call("XPOLL", "s", "g", "ann", grace_s=10)
        nack = unstarted_nack("s", "g", receipt_of(entry))
        commands = [("ECHO", "a"), nack, ("ECHO", "b")]
        replies = await client.send(commands, grace_s=10, once=True)
        await client.close()
        return replies

    return asyncio.run(run())


def next_attempt(server):
    with redis.Redis(port=server.port, protocol=2, decode_responses=True) as client:
        ((_, _, claim),) = client.execute_command("XPOLL s g bob")
    return as_dict(claim)["attempts"]


def test_its_server_takes_the_job_back_without_an_attempt(last, tmp_path):  # noqa: F811
    with ServerProcess.start(tmp_path, wrapper=last) as released:
        assert return_a_job(released) == ["a", 1, "b"]
        assert next_attempt(released) == 1


@pytest.mark.parametrize("end", [ServerProcess.terminate, ServerProcess.kill])
def test_it_opens_the_data_and_delivers_the_job(last, tmp_path, end):  # noqa: F811
    with ServerProcess.start(tmp_path) as new:
        assert return_a_job(new) == ["a", 1, "b"]
        end(new)
    with ServerProcess.start(tmp_path, wrapper=last) as released:
        assert next_attempt(released) == 1

"""Which replies say that the server has no room."""

import pytest
from redis import OutOfMemoryError, ResponseError

from felixresp.worker.client import is_full


@pytest.mark.parametrize(
    "reply",
    [
        OutOfMemoryError("command not allowed when used memory > 'maxmemory'."),
        OutOfMemoryError("The server is out of memory. See its log."),
        ResponseError("command not allowed when used memory > 'maxmemory'."),
        ResponseError("OOM The server is out of memory. See its log."),
        ResponseError("MISCONF Checkpoints fail."),
        ResponseError("Transaction discarded because of: MISCONF Checkpoints fail."),
    ],
)
def test_a_refusal_for_lack_of_room(reply):
    assert is_full(reply)


@pytest.mark.parametrize(
    "reply",
    [None, "MISCONF as a value", ResponseError("NOGROUP No such key 'MISCONFIGURED'")],
)
def test_other_replies(reply):
    assert not is_full(reply)

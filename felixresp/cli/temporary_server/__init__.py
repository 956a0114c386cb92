"""A temporary server for the demos and for users' tests.

The server is a child process that runs ``__main__.py``. It exits and deletes its data
when the parent exits, even if the parent is killed.
"""

from felixresp.cli.temporary_server.messages import State, url_of
from felixresp.cli.temporary_server.process import (
    TEST_FLAGS,
    DidNotStart,
    TemporaryServer,
    plain_environment,
    temporary_server,
)

__all__ = [
    "TEST_FLAGS",
    "DidNotStart",
    "State",
    "TemporaryServer",
    "plain_environment",
    "temporary_server",
    "url_of",
]

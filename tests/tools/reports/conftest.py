"""The server and the tools of the tests of jobs."""

from tests.tools.jobs.conftest import call, mail, reader, redis, server

__all__ = ["call", "mail", "reader", "redis", "server"]

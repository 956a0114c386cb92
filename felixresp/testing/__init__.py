"""A real server for any test runner, with a clock to move, outages and restarts.

The pytest fixtures are built on it. It needs none of felixresp's extras.
"""

from felixresp.system.interpreter import standard_library_first

with standard_library_first():  # A project may have its own queue.py.
    from felixresp.testing.control import ServerError
    from felixresp.testing.outages import Outage, outage
    from felixresp.testing.server import Server

__all__ = ["Outage", "Server", "ServerError", "outage"]

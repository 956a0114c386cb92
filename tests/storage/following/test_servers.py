"""Real servers: a standby has the data before it is needed, and again after a loss."""

from contextlib import ExitStack, suppress

import pytest

from tests.support.postgresql import execute, query, store_flags
from tests.support.server_process import ServerProcess
from tests.support.waiting import until
from tests.support.wire import Lost, Wire

RELOADS = "this standby loads the data again: frame"
CAUGHT_UP = """
select from felixresp.node, felixresp.partition
where node.id <> node and ready and keep_from >= seq
"""


def call(server, *words):
    """The reply, which must be true; repeated through failovers."""

    def attempt():
        with suppress(*Lost), Wire(server.port) as wire:
            return wire.call(*words)

    return until(attempt)


@pytest.mark.slow
def test_a_standby_loads_again_by_itself_and_then_takes_over(database, tmp_path):
    flags = store_flags(database)
    with ExitStack() as stack:
        primary = stack.enter_context(ServerProcess.start(tmp_path, *flags))
        call(primary, "XGROUP", "CREATE", "jobs", "workers", 0, "MKSTREAM")
        call(primary, "XGROUP", "CONFIG", "SET", "jobs", "workers", "max-attempts", 9)
        standby = stack.enter_context(ServerProcess.start(tmp_path, *flags))

        def disturb():
            """As if other transactions had written the frames, as after a restore."""
            call(primary, "SET", "key", "value")
            until(lambda: call(primary, "SAVE") and query(database, CAUGHT_UP))
            execute(database, "update felixresp.frame set data = data")
            return any(each.logged(RELOADS) for each in (primary, standby))

        until(disturb)
        call(standby, "CONFIG", "SET", "group-visibility-timeout-ms", 12345)
        call(standby, "XADD", "jobs", "*", "field", "value")
        until(lambda: call(standby, "SAVE") and query(database, CAUGHT_UP))
        primary.terminate()

        assert call(standby, "XLEN", "jobs") >= 1
        config = "XGROUP", "CONFIG", "GET", "jobs", "workers", "visibility-timeout-ms"
        assert b"12345" in call(standby, *config)

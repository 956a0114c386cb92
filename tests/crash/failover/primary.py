"""PostgreSQL's primary crashes, or its standby takes over: clients see a pause only.

They try nothing twice: a connection that closes is an error.
"""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from tests.crash.kill import FLAGS, VISIBILITY_MS
from tests.crash.load import Fault, Load, read_final
from tests.crash.report import Report
from tests.support.postgresql import Pair
from tests.support.server_process import ServerProcess

# A server disconnects its clients when PostgreSQL is away for a few seconds. On a busy
# machine a restart takes that long, so with this wrapper the server keeps them.
PATIENT = (
    sys.executable,
    "-c",
    """
import runpy, sys
from felixresp.server.failover import lease
assert lease.PrimaryLease._should_disconnect
lease.PrimaryLease._should_disconnect = lambda *_: False
del sys.argv[:3]
runpy.run_module("felixresp", run_name="__main__")
""",
)


def run(
    crashes: int, promotions: int, seed: int = 0, wrapper: Sequence[str] = ()
) -> Report:
    """Raises Broken."""
    with tempfile.TemporaryDirectory() as directory, Pair() as pair:
        faults = [
            *[Fault("crashes of the primary", pair.crash, True)] * crashes,
            *[Fault("promotions", pair.promote, True)] * promotions,
        ]
        flags = *FLAGS, f"--store={pair.url}"
        with (
            ServerProcess.start(Path(directory), *flags, wrapper=wrapper) as server,
            Load([server.port], seed=seed, retries=0) as load,
        ):
            events = load.inject(faults)
            history = load.finish()
        with ServerProcess.start(Path(directory), *flags) as server:
            final = read_final(server.port)
    return Report(events, history, final, VISIBILITY_MS)

"""A router's process, which the supervisor starts."""

from __future__ import annotations

import asyncio
import gc
import signal
import sys

from felixresp.log import reopen_log
from felixresp.router.router import Router
from felixresp.server.housekeeping.full_gc import collect_daily
from felixresp.server.net.event_loop import Loop
from felixresp.server.tls.certificates import Certificates
from felixresp.shards.child import POPS_HELD, Child
from felixresp.system.file_limit import raise_file_limit
from felixresp.system.liveness import set_unready, watch_loop
from felixresp.system.systemd import notify_ready, ping_watchdog

_FILES_PER_CLIENT = 65  # Its socket, and a link to each of at most 64 shards.


async def _serve(child: Child) -> None:
    loop, settings = asyncio.get_running_loop(), child.settings
    assert isinstance(loop, Loop)
    ping_watchdog(loop)
    watch_loop()
    collect_daily()
    raise_file_limit(settings.maxclients * _FILES_PER_CLIENT)

    certificates = None
    # The supervisor warns if other servers would refuse the certificate.
    if settings.tls_port:
        certificates = Certificates(settings, logs_links=False)
    router = Router(loop, settings, child.secret, child.map, certificates)
    child.follow(router.follow)

    def reload() -> None:
        reopen_log()
        if certificates is not None:
            child.take_saved_tls()
            certificates.reload(settings)

    async def hold_pops() -> None:
        await router.hold_pops()
        child.tell(POPS_HELD)

    child.on_hold_pops = lambda: asyncio.run_coroutine_threadsafe(hold_pops(), loop)
    stopped = asyncio.Event()
    loop.add_signal_handler(signal.SIGHUP, reload)
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stopped.set)

    gc.freeze()
    router.listen(child.listeners)
    set_unready("")
    notify_ready("routing")

    await stopped.wait()
    await router.stop()


if __name__ == "__main__":
    _child = Child(f"router {sys.argv[1]}")
    with asyncio.Runner(loop_factory=Loop) as _runner:
        _runner.run(_serve(_child))

"""Listens for browsers, until the program is told to end."""

from __future__ import annotations

import asyncio
import signal

from aiohttp import web

from felixresp.web.application import Application
from felixresp.web.public_url import PublicURL

_LINE_BYTES = 64 * 1024  # Keys stand in URLs, and may be long.
_LAST_ANSWERS_S = 3


def run(server: str, listen: str, port: int, url: str, metrics_match: str) -> None:
    """Raises ValueError for a URL that is none, OSError if it cannot listen."""
    address = PublicURL.read(url) if url else PublicURL()
    application = Application(server, address, metrics_match)
    asyncio.run(_serve(application, listen, port, address.root))


async def _serve(application: Application, listen: str, port: int, root: str) -> None:
    runner = web.AppRunner(
        application.build(),
        access_log=None,
        max_line_size=_LINE_BYTES,
        shutdown_timeout=_LAST_ANSWERS_S,
    )
    await runner.setup()
    try:
        await web.TCPSite(runner, listen, port).start()
        host, real_port, *_ = runner.addresses[0]
        place = f"[{host}]" if ":" in host else host
        print(f"the queues are on http://{place}:{real_port}{root}/", flush=True)
        ending = asyncio.Event()
        for number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(number, ending.set)
        await ending.wait()
    finally:
        await runner.cleanup()

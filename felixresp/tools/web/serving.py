"""Run the dashboard's HTTP server until SIGINT or SIGTERM."""

from __future__ import annotations

import asyncio
import signal
from contextlib import suppress

from aiohttp import web

from felixresp.log import log_line
from felixresp.system.base_loop import limit_accept_errors
from felixresp.tools.web.access.public_url import PublicURL
from felixresp.tools.web.application import Application

_LINE_BYTES = 64 * 1024  # URLs contain keys, which can be long.
_SHUTDOWN_S = 3


def run(
    server: str,
    listen: tuple[str, int],
    url: str | None,
    metrics_match: str,
    *,
    requires_sign_in: bool,
    hides_arguments: bool,
) -> None:
    """Raises ValueError for an invalid URL, and OSError if it cannot listen."""
    address = PublicURL.read(url) if url else PublicURL()
    application = Application(
        server,
        address,
        metrics_match,
        requires_sign_in=requires_sign_in,
        hides_arguments=hides_arguments,
    )
    asyncio.run(_serve(application, *listen, address.root))


async def _serve(application: Application, listen: str, port: int, root: str) -> None:
    runner = web.AppRunner(
        application.build(),
        access_log=None,
        max_line_size=_LINE_BYTES,
        shutdown_timeout=_SHUTDOWN_S,
    )

    await runner.setup()
    limit_accept_errors(log_line)
    try:
        await web.TCPSite(runner, None if listen == "*" else listen, port).start()
        host, real_port, *_ = min(runner.addresses)
        url_host = f"[{host}]" if ":" in host else host
        print(f"the queues are on http://{url_host}:{real_port}{root}/", flush=True)

        stopped = asyncio.Event()
        for number in (signal.SIGINT, signal.SIGTERM):
            # On Windows, asyncio has no signal handlers: a signal ends the process.
            with suppress(NotImplementedError):
                asyncio.get_running_loop().add_signal_handler(number, stopped.set)

        await application.warn_if_password_is_missing()
        await stopped.wait()
    finally:
        await runner.cleanup()

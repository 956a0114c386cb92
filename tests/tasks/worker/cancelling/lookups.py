"""Tasks that time out in a name lookup. No name server is asked."""

from __future__ import annotations

import asyncio
import atexit
import os
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import anyio.to_thread

from felixresp.tasks import App

SILENT = "silent.invalid"
HEALTHY = "healthy.invalid"
ADDRESS = "192.0.2.1"

app = App()
_stuck = threading.Semaphore(0)


def _resolve(host, *_, **__):
    if host == HEALTHY:
        return ADDRESS
    _stuck.release()
    return threading.Event().wait()


@app.on_start
def replace_the_resolver() -> None:
    socket.getaddrinfo = socket.getnameinfo = socket.gethostbyname = _resolve


@app.on_start
def note_a_normal_exit() -> None:
    atexit.register(Path("exited").touch)


def _in_debug_mode(loop):
    loop.set_debug(True)
    return loop.getaddrinfo(SILENT, 80)


WAYS = {
    "connection": lambda _: asyncio.open_connection(SILENT, 80),
    "debug": _in_debug_mode,
    "getnameinfo": lambda loop: loop.getnameinfo((ADDRESS, 80)),
    "to_thread": lambda _: asyncio.to_thread(socket.gethostbyname, SILENT),
    "partial": lambda loop: loop.run_in_executor(
        None, partial(socket.getaddrinfo, SILENT, port=80)
    ),
    "own_executor": lambda loop: loop.run_in_executor(
        ThreadPoolExecutor(), socket.getaddrinfo, SILENT, 80
    ),
    "anyio": lambda _: anyio.connect_tcp(SILENT, 80),
    "anyio_thread": lambda _: anyio.to_thread.run_sync(
        socket.gethostbyname, SILENT, abandon_on_cancel=True
    ),
}


async def _get_stuck(way: str, count: int) -> asyncio.Future:
    """Start lookups, and return them once each is waiting for its answer."""
    loop = asyncio.get_running_loop()
    lookups = asyncio.gather(*(WAYS[way](loop) for _ in range(count)))
    for _ in range(count):
        while not _stuck.acquire(blocking=False):
            await asyncio.sleep(0.01)
    return lookups


@app.task(max_attempts=1)
async def has_own_timeout(way: str, count: int = 1) -> None:
    await asyncio.wait_for(await _get_stuck(way, count), 0)


@app.task(max_attempts=1)
def has_inner_loop(way: str):
    return has_own_timeout.func(way)


@app.task(max_attempts=1, timeout=1)
async def times_out(count: int) -> None:
    await (await _get_stuck("connection", count))


@app.task
async def healthy() -> int:
    assert await asyncio.get_running_loop().getaddrinfo(HEALTHY, 80) == ADDRESS
    return await asyncio.to_thread(os.getpid)

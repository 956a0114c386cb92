"""An application whose tasks never end, in each way that a task can run."""

from __future__ import annotations

import asyncio
import ctypes
import time

from felixresp.tasks import App, current_job

app = App()


def ask_the_bank() -> None:
    time.sleep(1000)


async def await_the_bank() -> None:
    await asyncio.sleep(1000)


@app.task(name="plain")
def plain(card: str) -> None:  # noqa: ARG001
    ask_the_bank()


@app.task(name="awaiting")
async def awaiting(card: str) -> None:  # noqa: ARG001
    await await_the_bank()


@app.task(name="hidden")
def hidden(card: str):  # noqa: ARG001
    return await_the_bank()


@app.task(name="blocking")
async def blocking(card: str) -> None:  # noqa: ARG001
    ask_the_bank()


@app.task(name="frozen")
def frozen() -> None:
    ctypes.PyDLL(None).sleep(1000)


@app.task(name="timed", timeout=500)
def timed() -> None:
    ask_the_bank()


@app.task(name="timed_async", timeout=500)
async def timed_async() -> None:
    await await_the_bank()


@app.task(name="sleeping")
def sleeping() -> None:
    current_job().sleep("nap", 1000)

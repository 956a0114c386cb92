"""``--preload``: ask the process of ``child/preloader.py`` for forks."""

from __future__ import annotations

import asyncio
import os
import socket
import sys
import threading
from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import suppress

from felixresp.tasks.worker import ipc
from felixresp.tasks.worker.options import Options, log
from felixresp.tasks.worker.pool.spawning import describe_exit, kill_group, spawn

_MODULE = "felixresp.tasks.worker.child.preloader"
_EXIT_S = 2.0
_FORK_S = 30.0
_PID_BYTES = 32
_UNKNOWN_STATUS = 255  # asyncio reports this for an unknown exit status too.


class Fork:
    """A child that the supervisor has adopted, in the place of asyncio's Process."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.returncode: int | None = None

    async def wait(self) -> int:
        ended: Future[int] = Future()
        threading.Thread(target=self._reap, args=[ended], daemon=True).start()
        return await asyncio.wrap_future(ended)

    def _reap(self, ended: Future[int]) -> None:
        ended.set_running_or_notify_cancel()
        status = _UNKNOWN_STATUS
        with suppress(ChildProcessError):
            status = os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])
        self.returncode = status
        ended.set_result(status)


class Preloader:
    """Starts the preloading process when a fork is needed, also after it has died."""

    def __init__(self, options: Options) -> None:
        self._options = options
        self._process: asyncio.subprocess.Process | None = None
        self._lock = asyncio.Lock()  # One request at a time.
        self._has_loaded = False
        self._is_closed = False

    @property
    def pid(self) -> int | None:
        process = self._process
        return process.pid if process and process.returncode is None else None

    async def fork(self, descriptors: Sequence[int]) -> Fork:
        """Start a process that gets these descriptors. Raises OSError."""
        async with self._lock:
            if self._has_loaded:
                try:
                    return await self._fork_in_time(descriptors)
                except OSError as error:
                    if not self._is_closed:
                        log.warning("%s: importing the application again", error)
            if self._is_closed:
                msg = "the worker is stopping"
                raise OSError(msg)
            return await self._fork_in_time(descriptors)

    def close(self) -> None:
        """Start no more forks, and interrupt an import or a request that hangs."""
        self._is_closed = True
        if self._has_loaded:
            # Give a pending request time to end: if the preloading process is killed,
            # it cannot delete its temporary files.
            asyncio.get_running_loop().call_later(_EXIT_S, self._kill_if_busy)
        else:
            self._kill_if_busy()

    async def wait_closed(self) -> None:
        """End the preloading process. Call this after the last fork and request."""
        if self._has_loaded:
            with suppress(OSError):  # The process may have died.
                self._socket.send(ipc.FORKS_ENDED)
        await self._end()

    async def _fork_in_time(self, descriptors: Sequence[int]) -> Fork:
        limit_s = _FORK_S if self._has_loaded else self._options.start_timeout
        try:
            async with asyncio.timeout(limit_s):
                if not self._has_loaded:
                    await self._start()
                return await self._request(descriptors)
        except TimeoutError:
            await self._end()
            how = f"has not answered for {limit_s:g} s"
        except OSError as error:
            how = await self._end() or f"cannot be started: {error}"
        msg = f"the preloading process {how}"
        raise OSError(msg)

    async def _start(self) -> None:
        self._socket, theirs = socket.socketpair()
        self._socket.setblocking(False)
        with theirs:
            self._process = await spawn(_MODULE, [theirs.fileno()])

        if self._is_closed:
            self._kill()

        loop = asyncio.get_running_loop()
        setup = ipc.frame((self._options, [os.getcwd(), *sys.path]))
        await loop.sock_sendall(self._socket, setup)
        if await loop.sock_recv(self._socket, 1) != ipc.PRELOADED:
            raise ConnectionResetError
        self._has_loaded = True

    async def _request(self, descriptors: Sequence[int]) -> Fork:
        reply, theirs = socket.socketpair()
        reply.setblocking(False)
        with reply:
            with theirs:
                socket.send_fds(self._socket, [b"f"], [theirs.fileno(), *descriptors])
            pid = await asyncio.get_running_loop().sock_recv(reply, _PID_BYTES)
        if not pid:
            raise ConnectionResetError
        return Fork(int(pid))

    async def _end(self) -> str:
        """End the process, and return how it has ended; empty if there is none."""
        if self._process is None:
            return ""
        self._socket.close()
        # A process that is exiting may still be printing its error.
        with suppress(TimeoutError):
            await asyncio.wait_for(self._process.wait(), _EXIT_S)
        self._kill()
        status = await self._process.wait()
        self._process, self._has_loaded = None, False
        return describe_exit(status)

    def _kill_if_busy(self) -> None:
        if self._lock.locked():
            self._kill()

    def _kill(self) -> None:
        if self.pid:
            kill_group(self.pid)

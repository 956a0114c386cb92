"""Name lookups, which asyncio makes in threads that no timeout can end.

A lookup has no effect that could overlap with another job, so nothing waits for one.
"""

from __future__ import annotations

import asyncio
import socket
import threading
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any

from felixresp.tasks.steps.concurrency import called_function

# A lookup can outlast its job many times over, while the slot's next jobs start theirs.
_THREADS_PER_SLOT = 4
_SPARE_THREADS = 256
_THREAD_NAME = "felixresp-lookup"
_SOCKET_FUNCTIONS = {
    name: getattr(socket, name)
    for name in (
        "getaddrinfo",
        "getfqdn",
        "gethostbyaddr",
        "gethostbyname",
        "gethostbyname_ex",
        "getnameinfo",
    )
}
_DEBUG_LOOKUP = vars(asyncio.BaseEventLoop)["_getaddrinfo_debug"]


class LookupThreads:
    """Runs lookups beside the loop's executor, which slow ones would fill.

    This is no ThreadPoolExecutor, since the process's exit would wait for its threads.
    """

    def __init__(self, slots: int) -> None:
        self._lock = threading.Lock()  # Guards _waiting and _free_threads.
        self._waiting: deque[tuple[Future[Any], Callable[[], Any]]] = deque()
        self._free_threads = slots * _THREADS_PER_SLOT + _SPARE_THREADS

    def submit(self, func: Callable[..., Any], *args: Any) -> Future[Any]:
        future: Future[Any] = Future()
        with self._lock:
            self._waiting.append((future, partial(func, *args)))
            if not self._free_threads:
                return future
            self._free_threads -= 1

        try:
            threading.Thread(target=self._work, name=_THREAD_NAME, daemon=True).start()
        except RuntimeError:  # The system has no thread left.
            future.cancel()
            with self._lock:
                self._free_threads += 1
            raise
        return future

    def _work(self) -> None:
        while True:
            with self._lock:
                if not self._waiting:
                    self._free_threads += 1
                    return
                future, look_up = self._waiting.popleft()

            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(look_up())
                except BaseException as error:
                    future.set_exception(error)


def is_lookup(func: object, args: Sequence[object]) -> bool:
    """Tell whether a call only looks up a name.

    A function that makes a lookup among other things does not count: it may send its
    request as soon as the answer comes.
    """
    func = called_function(func, args)
    # A library for tracing or caching may have replaced a function of the module.
    return getattr(func, "__func__", None) is _DEBUG_LOOKUP or any(
        func is original or func is getattr(socket, name)
        for name, original in _SOCKET_FUNCTIONS.items()
    )

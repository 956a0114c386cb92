"""examples/mock_api.py without its limit and delays, and with answers of a test's."""

from __future__ import annotations

import runpy
import select
from collections import defaultdict
from contextlib import contextmanager
from threading import Event, Thread

from tests.support.repository import ROOT
from tests.support.waiting import WAIT_S

MOCK = ROOT / "examples" / "mock_api.py"
_mock = runpy.run_path(str(MOCK))


class Handler(_mock["Handler"]):
    def answer(self, request):
        asked = request.get("prompt") or " ".join(sorted(request["texts"]))
        script = self.server.scripts[asked]
        action = script.pop(0) if script else None
        self.server.calls.append(asked)
        if not (action and action(self)):
            super().answer(request)

    def log_message(self, *_):
        pass


class ScriptedApi(_mock["Api"]):
    delay_s = 0

    def __init__(self):
        super().__init__(0, Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.calls = []  # Each prompt, or the sorted texts of a batch as one string.
        # Actions for the first calls of a prompt. One that answers returns True.
        self.scripts = defaultdict(list)
        self.released = Event()
        self.hang_ups = []

    def accepts_call(self):
        return True

    @contextmanager
    def running(self):
        thread = Thread(target=self.serve_forever, args=[0.01])
        thread.start()
        with self:
            try:
                yield self
            finally:
                self.released.set()
                self.shutdown()
                thread.join()


def refuse(status, retry_after=None):
    def action(call):
        call.begin(status, {"Retry-After": retry_after} if retry_after else {})
        return True

    return action


def hold(call):
    """Answer as usual once the test releases the call."""
    call.server.released.wait(2 * WAIT_S)


def wait_for_hang_up(call):
    if select.select([call.connection], [], [], 2 * WAIT_S)[0]:
        call.server.hang_ups.append(call.path)
    return True


def say(*words, then=lambda _: None):
    """Stream these words."""

    def action(call):
        call.send_words(words)
        then(call)
        return True

    return action

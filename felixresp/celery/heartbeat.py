"""Start the heartbeat process, tell it of claims, and replace it if it dies."""

from __future__ import annotations

import logging
import os
import pickle
import subprocess
import sys
import threading
from contextlib import suppress
from typing import Any

from felixresp.celery import heartbeat_process
from felixresp.celery.entries import Claim
from felixresp.celery.heartbeat_process import FLUSH_S, RETRY_S, Sender
from felixresp.client.round_trips import Command

_log = logging.getLogger("felixresp.celery")


class Heartbeat:
    def __init__(self) -> None:
        self.key_prefix = ""
        self._lock = threading.RLock()
        self._settings: tuple[object, ...] = ()
        self._held: set[Claim] = set()
        self._process: subprocess.Popen[bytes] | None = None
        self._pipe = -1
        # Sends the heartbeats from threads of this process, if no other process can
        # run.
        self._fallback: Sender | None = None
        self._stopped = threading.Event()

    def configure(
        self, servers: list[dict[str, Any]], timeout_s: float, hold_max_s: float
    ) -> None:
        """Send the process its settings.

        The first call starts the process. ``servers`` are arguments of redis-py's
        ConnectionPool, in the order in which to try them.
        """
        with self._lock:
            is_first = not self._settings
            self._settings = "configure", servers, timeout_s, hold_max_s
            if not is_first:
                self._send(self._settings)
                return
            self._start()

        name = "felixresp-heartbeat"
        threading.Thread(target=self._supervise, name=name, daemon=True).start()

    def expect(self, within_s: float) -> None:
        """Stop the heartbeats unless this is called again in that time."""
        with self._lock:
            self._send(("expect", within_s))

    def hold(self, *claims: Claim) -> None:
        """Start sending heartbeats for these claims."""
        with self._lock:
            self._held.update(claims)
            self._send(*(self._call("hold", claim) for claim in claims))

    def release(self, claim: Claim) -> None:
        """Stop sending heartbeats for this claim."""
        with self._lock:
            self._held.discard(claim)
            self._send(self._call("release", claim))

    def settle(self, claim: Claim, command: Command, *, is_silent: bool) -> None:
        """Retry this ack or nack until a server takes it."""
        with self._lock:
            self._send((*self._call("settle", claim), command, is_silent))

    def retire(self, queue: str, consumer: str) -> None:
        """Give back what this consumer has claimed, but the worker has never received.

        The consumer must not poll again.
        """
        with self._lock:
            self._send(("retire", self.key_prefix + queue, consumer))

    def stop(self) -> None:
        """End the heartbeat process, after a wait for its remaining acks."""
        with self._lock:
            self._stopped.set()
            process, self._process = self._process, None
            if process is not None:
                self._write(pickle.dumps(None))
            self._close_pipe()

        if self._fallback is not None:
            self._fallback.flush()
        if process is not None:
            with suppress(subprocess.TimeoutExpired):
                process.wait(FLUSH_S + 1)
            process.kill()
            process.wait()

    def _call(self, method: str, claim: Claim) -> tuple[object, ...]:
        return method, self.key_prefix + claim.queue, claim.consumer, claim.entry_id

    def _send(self, *calls: tuple[object, ...]) -> None:
        if self._fallback is None:
            self._write(b"".join(map(pickle.dumps, calls)))
        else:
            for call in calls:
                self._fallback.run(call)

    def _write(self, data: bytes) -> None:
        # If the process has died, _supervise() starts another and sends it the state.
        with suppress(OSError):
            while data:
                data = data[os.write(self._pipe, data) :]

    def _close_pipe(self) -> None:
        if self._pipe >= 0:
            os.close(self._pipe)
            self._pipe = -1

    def _start(self) -> None:
        self._close_pipe()
        reader, self._pipe = os.pipe()
        try:
            # This raises if the settings cannot be pickled, as with some credential
            # providers.
            pickle.dumps(self._settings)
            self._process = _spawn(reader)
        except (OSError, TypeError, AttributeError, pickle.PickleError) as error:
            self._use_threads(repr(error))
        finally:
            os.close(reader)
        self._send_state()

    def _send_state(self) -> None:
        self._send(self._settings)
        self.hold(*self._held)

    def _supervise(self) -> None:
        while not self._stopped.wait(RETRY_S):
            with self._lock:
                status = self._process.poll() if self._process else None
                if status is None:
                    continue
                # Restart the process if a signal killed it, or it ended without error.
                if status <= 0:
                    self._start()
                else:
                    self._use_threads(f"exit status {status}")
                    self._send_state()

    def _use_threads(self, cause: str) -> None:
        self._process = None
        self._fallback = Sender(os.getpid())
        _log.warning(
            "the heartbeat process cannot run (%s), so threads send the heartbeats: if"
            " tasks block this process, raise the transport option heartbeat_timeout",
            cause,
        )


def _spawn(stdin: int) -> subprocess.Popen[bytes]:
    # In a frozen application, sys.executable would start the application again.
    if getattr(sys, "frozen", False):
        msg = "a frozen application has no interpreter"
        raise OSError(msg)
    return subprocess.Popen(
        [sys.executable, "-P", heartbeat_process.__file__],
        stdin=stdin,
        stdout=subprocess.DEVNULL,
        env=os.environ | {"PYTHONPATH": os.pathsep.join(map(str, sys.path))},
    )

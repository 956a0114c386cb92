"""Seeded requests, and the check that all that was answered is there."""

from __future__ import annotations

import random
from collections import defaultdict

from tests.crash.faults.cluster import Violation
from tests.support.wire import Refused, Wire, entry_ids

SETTING = "slowlog-max-len"
_ENTRIES = 3
_PAYLOAD_BYTES = 5000, 8000  # Large enough for a stream to have several nodes.


class Workload:
    """Each request may be repeated after an error. It notes only what was answered."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        self._entries: dict[str, dict[bytes, bytes]] = defaultdict(dict)
        self._deleted: set[str] = set()
        self._finished: set[bytes] = set()
        self._setting: bytes | None = None
        self._transactions = 0

    def add(self, wire: Wire, stream: str = "jobs") -> None:
        payload = self._random.randbytes(self._random.randint(*_PAYLOAD_BYTES))
        self._entries[stream][wire.call("XADD", stream, "*", "data", payload)] = payload

    def fill(self, wire: Wire) -> None:
        for stream in ("jobs", "archive", "scratch"):
            for _ in range(_ENTRIES):
                self.add(wire, stream)
            if not wire.call("XINFO", "GROUPS", stream):
                wire.call("XGROUP", "CREATE", stream, "workers", 0)

    def finish_one(self, wire: Wire) -> None:
        group = "GROUP", "workers", "w"
        reply = wire.call("XREADGROUP", *group, "COUNT", 1, "STREAMS", "jobs", ">")
        for entry in entry_ids(reply):
            if wire.call("XACK", "jobs", "workers", entry):
                self._finished.add(entry)

    def delete(self, wire: Wire) -> None:
        self._entries.pop("scratch", None)
        wire.call("DEL", "scratch")
        self._deleted.add("scratch")

    def configure(self, wire: Wire) -> None:
        self._setting = None  # Without a reply, either value is right.
        value = b"%d" % self._random.randrange(1000, 100_000)
        wire.call("CONFIG", "SET", SETTING, value)
        self._setting = value

    def read(self, wire: Wire, stream: str = "archive") -> None:
        self._compare(stream, wire.call("XRANGE", stream, "-", "+"))

    def read_in_transaction(self, wire: Wire) -> None:
        oldest = next(iter(self._entries["archive"]))
        *_, replies = wire.call_many(
            [
                ("MULTI",),
                ("INCR", "begun"),
                ("XCLAIM", "archive", "workers", "w", 0, oldest, "FORCE"),
                ("XRANGE", "archive", "-", "+"),
                ("INCR", "ended"),
                ("EXEC",),
            ]
        )
        for reply in replies:
            if isinstance(reply, Refused):
                raise reply
        self._transactions += 1
        self._compare("archive", replies[2])

    def verify(self, wire: Wire) -> None:
        """Changes nothing. Raises Violation."""
        for stream in list(self._entries):
            self.read(wire, stream)
        for key in self._deleted:
            _expect(not wire.call("EXISTS", key), f"the deleted key {key} is back")
        if self._setting is not None:
            _, value = wire.call("CONFIG", "GET", SETTING)
            _expect(value == self._setting, "an answered CONFIG SET is lost")
        begun, ended = (int(wire.call("GET", key) or 0) for key in ("begun", "ended"))
        _expect(begun == ended, "a part of a transaction is missing")
        _expect(ended >= self._transactions, "an answered transaction is lost")

    def verify_deliveries(self, wire: Wire) -> None:
        """Claims all jobs, so it comes last. Raises Violation."""
        if self._finished:
            group = "GROUP", "workers", "last"
            reply = wire.call("XREADGROUP", *group, "STREAMS", "jobs", ">")
            again = self._finished.intersection(entry_ids(reply))
            _expect(not again, f"acknowledged entries are redelivered: {again}")

    def _compare(self, stream: str, reply: list) -> None:
        found = {entry: fields[1] for entry, fields in reply}
        answered = dict(self._entries[stream])
        lost = [entry for entry in answered if found.get(entry) != answered[entry]]
        _expect(not lost, f"answered entries of {stream} are lost or changed: {lost}")


def _expect(holds: bool, otherwise: str) -> None:
    if not holds:
        raise Violation(otherwise)

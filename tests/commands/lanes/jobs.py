"""The stream ``s`` with the group ``g``, driven by commands, with or without a store.

Entry n has the ID n-0, and tests name it by n.
"""

from __future__ import annotations

from typing import Any

from felixresp.engine.errors import NotResident
from felixresp.engine.groups.group import Group
from tests.commands.decode import NIL
from tests.commands.driver import Driver, FakeServer
from tests.storage.harness import StoreHarness
from tests.support.replies import as_dict

POLL = "XREADGROUP GROUP g w COUNT {} {} STREAMS s >"


def numbers(reply: Any) -> list[int]:
    """The entries of an XREADGROUP reply."""
    return [] if reply == NIL else [int(e[0].partition("-")[0]) for e in reply[0][1]]


class Jobs(Driver):
    def __init__(self, settings: str = "", harness: StoreHarness | None = None) -> None:
        super().__init__()
        self.harness, self.last = harness, 0
        self.settings.stream_node_max_entries = 3
        if harness is not None:
            self.settings = harness.settings
            self._attach(harness)
        self.script("XGROUP CREATE s g 0 MKSTREAM")
        self.configure(f"backoff none {settings}")

    @property
    def group(self) -> Group:
        return self.keyspace.stream(0, b"s").groups[b"g"]

    def run(self, *args: Any, **given: Any) -> Any:
        self._commit()
        answer = super().run(*args, **given)
        self.keyspace.ledger.changes += self.changes
        self._commit()
        return answer

    def _commit(self) -> None:
        if self.harness is None:
            self.keyspace.take()
        elif self.keyspace.ledger.changes:
            self.harness.now_ms = self.now_ms
            self.harness.commit()

    def _attach(self, harness: StoreHarness) -> None:
        class Server(FakeServer):
            def load(self, missing: NotResident) -> None:
                harness.store.read_groups(missing.groups)
                harness.store.read(missing.value, missing.nodes)

        self.keyspace, harness.now_ms = harness.keyspace, self.now_ms
        self.server = Server(self.settings, self.server.users, self.server.statistics)
        self.client = self.connect()

    def restart(self, *, crash: bool) -> None:
        """What is opened must be what was there."""
        harness, size = self.harness, self.keyspace.ledger.lookahead_slice
        self._commit()
        harness.committed_ms = self.now_ms
        before = harness.describe()
        harness.crash() if crash else harness.stop()
        assert harness.describe() == before
        self._attach(harness)
        self.keyspace.ledger.lookahead_slice = size
        harness.resume()

    def configure(self, settings: str) -> None:
        self.script(f"XGROUP CONFIG SET s g {settings}")

    def add(self, *entries: str) -> None:
        """Each is ``key`` or ``key:priority``, for the fields k and p."""
        for entry in entries:
            key, _, priority = entry.partition(":")
            self.last += 1
            fields = b"n", b"k", b"k", key.encode(), b"p", priority.encode()
            self.run([b"XADD", b"s", b"%d-0" % self.last, *fields])

    def fill(self, keys: list[bytes]) -> None:
        """Like add(), but faster."""
        for key in keys:
            self.last += 1
            self.group.stream.append(self.last << 64, [b"k", key])

    def poll(self, count: int = 100, options: str = "") -> list[int]:
        return numbers(self.show(POLL.format(count, options)))

    def ack(self, *entries: int) -> int:
        return self.show(f"XACK s g {' '.join(map(str, entries))}")

    def nack(self, entry: int, mode: str = "FAIL", options: str = "") -> None:
        assert self.show(f"XNACK s g {mode} IDS 1 {entry} {options}") == 1

    def describe(self) -> dict[str, Any]:
        return as_dict(self.show("XGROUP DESCRIBE s g"))

    def info(self) -> dict[str, Any]:
        return as_dict(self.show("XINFO GROUPS s")[0])

    def explain(self, entry: int) -> dict[str, Any]:
        return as_dict(self.show(f"XEXPLAIN s g {entry}"))

    def wait(self, ms: int = 10) -> bool:
        """Let time pass and run the timers. Returns whether readers were woken."""
        self.now_ms += ms
        self.keyspace.now_ms = self.now_ms
        self._commit()
        ledger = self.keyspace.ledger
        while (due_ms := ledger.next_deadline()) is not None and due_ms <= self.now_ms:
            try:
                self.keyspace.run_due_timers(self.now_ms)
            except NotResident as missing:
                self.server.load(missing)
        while not ledger.group_log.flush(self.now_ms):
            pass
        return any(change.WAKES for change in ledger.changes)

    def dead_letter(self, count: int) -> None:
        """Add so many entries, and reject them."""
        self.fill([b""] * count)
        while ids := self.poll(1000):
            self.script(f"XNACK s g FATAL IDS {len(ids)} {' '.join(map(str, ids))}")

    def logged(self, word: str = "") -> list[str]:
        """The lines with this word since the last call."""
        notices = self.keyspace.ledger.notices
        lines = [line for line in notices if word in line]
        notices.clear()
        return lines

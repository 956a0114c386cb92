"""Memory that a burst needed: it goes back, and nobody has to wait for that."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

import pytest

from felixresp.config import MiB
from felixresp.engine.due import NEVER
from felixresp.server.housekeeping import heap_trimmer
from felixresp.server.housekeeping.heap_trimmer import HeapTrimmer
from tests.support.needs import needs
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

WAIT_S = 60.0
BURST_BYTES = 64 * MiB
ENTRY_BYTES = 4000


class Machine:
    """What a heap sees of the process, and whether it trimmed."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.node_bytes = self.resident_bytes = self.free_bytes = 0
        self.trims = 0
        self.spare_bytes = self.now_ms = 0
        self.worked_s = 0.0
        monkeypatch.setattr(
            heap_trimmer, "resident_bytes", lambda: (self.resident_bytes, 0)
        )
        monkeypatch.setattr(heap_trimmer, "cpu_seconds", lambda: self.worked_s)
        monkeypatch.setattr(heap_trimmer, "Thread", InlineThread)
        monkeypatch.setattr(heap_trimmer, "trim_heap", self.trim)
        self.heap = HeapTrimmer(0, lambda: self.node_bytes, self.free_spare)

    def free_spare(self) -> None:
        self.free_bytes += self.spare_bytes
        self.spare_bytes = 0

    def trim(self) -> None:
        self.trims += 1
        self.resident_bytes -= self.free_bytes
        self.free_bytes = 0

    def rest(self) -> None:
        """The heap is asked until it wants to look no more."""
        while (look_ms := self.heap.check(self.now_ms)) < NEVER:
            self.now_ms = look_ms

    def load(self, size_bytes: int) -> None:
        self.node_bytes += size_bytes
        self.resident_bytes += size_bytes

    def delete(self, size_bytes: int) -> None:
        self.node_bytes -= size_bytes
        self.free_bytes += size_bytes


class InlineThread:
    """A thread that has done its work when it was started."""

    def __init__(self, target: Callable[[], None], *, daemon: bool) -> None:
        assert daemon
        self.start = target


@pytest.fixture
def machine(monkeypatch: pytest.MonkeyPatch) -> Machine:
    return Machine(monkeypatch)


def test_what_was_deleted_goes_back_once(machine: Machine) -> None:
    machine.load(100 * MiB)
    machine.rest()
    assert machine.trims == 0

    machine.delete(100 * MiB)
    machine.rest()
    machine.rest()

    assert (machine.trims, machine.resident_bytes) == (1, 0)


def test_a_little_is_left_until_more_is_free(machine: Machine) -> None:
    machine.load(60 * MiB)
    machine.delete(30 * MiB)
    machine.rest()
    assert machine.trims == 0

    machine.delete(30 * MiB)
    machine.rest()

    assert machine.trims == 1


def test_memory_for_other_things_is_looked_through_once(machine: Machine) -> None:
    machine.resident_bytes += 100 * MiB  # claims, say: nothing of it is free
    machine.rest()
    machine.rest()

    assert machine.trims == 1


def test_what_was_there_for_work_only_goes_back_too(machine: Machine) -> None:
    machine.resident_bytes += 100 * MiB
    machine.spare_bytes += 100 * MiB
    machine.rest()

    assert machine.resident_bytes == 0


def test_what_nobody_noticed_goes_back_by_and_by(machine: Machine) -> None:
    machine.resident_bytes += 100 * MiB
    machine.rest()
    machine.free_bytes += 100 * MiB  # strings were deleted
    for _ in range(20 * 60):
        machine.now_ms += 1000
        machine.heap.check(machine.now_ms)

    assert machine.resident_bytes == 0
    assert machine.trims <= 3


def test_who_works_is_not_held_up(machine: Machine) -> None:
    machine.load(100 * MiB)
    machine.delete(100 * MiB)
    for _ in range(100):
        machine.worked_s += 0.1
        machine.now_ms = machine.heap.check(machine.now_ms)
    assert machine.trims == 0

    machine.rest()

    assert machine.trims == 1


def test_a_server_that_begins_to_work_after_a_rest_is_not_held_up(
    machine: Machine,
) -> None:
    machine.load(100 * MiB)
    machine.delete(100 * MiB)
    machine.now_ms += 3_600_000

    assert machine.heap.check(machine.now_ms) < NEVER
    assert machine.trims == 0


@pytest.mark.slow
@needs("glibc")
def test_a_burst_that_is_over_leaves_a_server_as_it_was(tmp_path: Path) -> None:
    def used_bytes() -> int:
        lines = client.call("INFO", "memory").decode().splitlines()
        return int(dict(line.split(":") for line in lines[1:])["used_memory"])

    add = ("XADD", "key", "*", "field", b"v" * ENTRY_BYTES)
    with (
        ServerProcess.start(tmp_path, fork=False) as server,
        Wire(server.port) as client,
    ):
        idle_bytes = used_bytes()
        for _ in range(BURST_BYTES // ENTRY_BYTES // 100):
            client.call_many([add] * 100)
        assert used_bytes() > idle_bytes + BURST_BYTES
        client.call("XTRIM", "key", "MAXLEN", 0)

        give_up = time.monotonic() + WAIT_S
        while used_bytes() > idle_bytes + BURST_BYTES // 2:
            assert time.monotonic() < give_up
            time.sleep(0.5)

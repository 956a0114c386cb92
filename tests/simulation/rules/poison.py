"""Rules: workers that die again and again, which single steps would seldom reach."""

from __future__ import annotations

from hypothesis import strategies as st
from hypothesis.stateful import rule

from tests.simulation.model.poison import PERIOD_MS
from tests.simulation.model.words import Nacked
from tests.simulation.rules.admin import AdminRules
from tests.simulation.rules.polls import GROUP_NAMES, NAMES, SLOTS, PollRules
from tests.simulation.rules.settles import SettleRules
from tests.simulation.rules.streams import StreamRules

ATTEMPTS = st.sampled_from([3, 3, 4, 2])
PAUSES = st.sampled_from([PERIOD_MS, PERIOD_MS, PERIOD_MS - 1, 0, 300])


class PoisonRules(StreamRules, PollRules, AdminRules, SettleRules):
    @rule(
        name=GROUP_NAMES,
        slot=SLOTS,
        consumer=NAMES,
        attempts=ATTEMPTS,
        read=st.sampled_from(["new", "new", "claim", "reclaim", "history"]),
        ends=st.lists(
            st.tuples(PAUSES, st.sampled_from([b"", b"", b"FAIL", b"SILENT"])),
            min_size=3,
            max_size=5,
        ),
    )
    def batch_fails(
        self,
        name: bytes,
        slot: int,
        consumer: bytes,
        attempts: int,
        read: str,
        ends: list[tuple[int, bytes]],
    ) -> None:
        """Each time the worker may nack two jobs, and dies with the others."""
        self._take_a_batch(name, slot, consumer, attempts)
        for ms, mode in ends:
            held = self.model.groups[name].held((consumer, self.user(slot)))
            if mode and held:
                self._nack(name, [(id_, 0) for id_ in held[:2]], Nacked(mode))
            self.reconnect(slot)
            self.now += ms // 2 if read in ("claim", "reclaim") else ms
            self._read(name, slot, consumer, read)

    @rule(
        name=GROUP_NAMES,
        slot=SLOTS,
        consumer=NAMES,
        attempts=ATTEMPTS,
        lives=st.lists(
            st.tuples(
                st.sampled_from([50, 50, 50, 49, 1]),
                st.sampled_from(["history", "history", "history", "new"]),
            ),
            min_size=3,
            max_size=5,
        ),
    )
    def crash_loop(
        self,
        name: bytes,
        slot: int,
        consumer: bytes,
        attempts: int,
        lives: list[tuple[int, str]],
    ) -> None:
        """The worker lives for some percent of the timeout, so its claims stand."""
        self._take_a_batch(name, slot, consumer, attempts)
        for percent, read in lives:
            self.now += self.model.groups[name].visibility_ms * percent // 100
            self.reconnect(slot)
            self._read(name, slot, consumer, read)

    @rule(
        name=GROUP_NAMES,
        slot=SLOTS,
        consumer=NAMES,
        attempts=ATTEMPTS,
        read=st.sampled_from(["history", "xclaim", "heartbeat"]),
        percents=st.lists(st.sampled_from([99, 99, 50, 1]), min_size=3, max_size=7),
    )
    def refetch_loop(
        self,
        name: bytes,
        slot: int,
        consumer: bytes,
        attempts: int,
        read: str,
        percents: list[int],
    ) -> None:
        """The worker fetches its jobs again before their claims expire."""
        self._take_a_batch(name, slot, consumer, attempts)
        for percent in percents:
            self.now += self.model.groups[name].visibility_ms * percent // 100
            self._read(name, slot, consumer, read)

    def _take_a_batch(
        self, name: bytes, slot: int, consumer: bytes, attempts: int
    ) -> None:
        self.configure(name, {"max-attempts": attempts})
        self.append(max(3 - len(self.model.groups[name].new()), 0), 1, 5)
        self._read(name, slot, consumer, "new")

    def _read(self, name: bytes, slot: int, consumer: bytes, how: str) -> None:
        self.note()  # what comes now is another command
        if how == "history":
            self.read_history(name, slot, consumer, 3, 0, 2**63)
        elif how in ("xclaim", "heartbeat"):
            ids = self.model.groups[name].held((consumer, self.user(slot)))
            min_idle_ms = int(how == "xclaim")
            self.xclaim(name, slot, consumer, ids, min_idle_ms, 0, None, 0, 0, False)
        elif how == "reclaim":
            self.xpoll(name, slot, consumer, 3, 2**63, None, True, False)
        else:
            claim_ms = 30 if how == "claim" else None
            self.xreadgroup(name, slot, consumer, 3, 2**63, False, claim_ms, False)

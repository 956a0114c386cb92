"""The report of a crash run: its faults, counts and violations."""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from statistics import median

from tests.crash.history import Event, Final, History, violations


@dataclass(frozen=True, slots=True)
class Report:
    events: Sequence[Event]
    history: History
    final: Final
    visibility_ms: int

    @property
    def violations(self) -> list[str]:
        return list(
            violations(self.history, self.final, self.events, self.visibility_ms)
        )

    def gaps_s(self, name: str) -> list[float]:
        """For each event of this name the longest time between two answered XADDs, from
        its beginning until the next event begins."""
        answered_ns = sorted(self.history.added_ns)
        began_ns = [event.began_ns for event in self.events]
        ends_ns = [*began_ns[1:], float("inf")]
        gaps = []
        for event, end_ns in zip(self.events, ends_ns, strict=True):
            first = bisect_right(answered_ns, event.began_ns)
            around = answered_ns[max(first - 1, 0) : bisect_right(answered_ns, end_ns)]
            if event.name == name and len(around) > 1:
                gaps.append(max(b - a for a, b in pairwise(around)) / 1e9)
        return gaps

    def lines(self) -> list[str]:
        answers = Counter(ack.answer for ack in self.history.acks)
        received = Counter(e for poll in self.history.polls for e in poll.ids)
        copies = Counter(self.final.entries.values())
        broken = self.violations
        return [
            *self._event_lines(),
            f"reconnects               {self.history.reconnects}",
            f"XADD asked               {len(self.history.sent)}",
            f"XADD answered            {len(self.history.added)}",
            f"plain XADD sent again    {len(self.history.sent_again)}",
            f"  and there again        {copies.total() - len(copies)}",
            f"entries in the stream    {len(self.final.entries)}",
            f"deliveries               {received.total()}",
            f"entries delivered again  {sum(n > 1 for n in received.values())}",
            f"XACK answered 1          {answers[1]}",
            f"XACK answered 0          {answers[0]}",
            f"XACK without an answer   {answers[None]}",
            f"pending at the end       {self.final.pending}",
            f"lag at the end           {self.final.lag}",
            f"last delivered id        {self.final.last_delivered_id.decode()}",
            f"last id                  {self.final.last_id.decode()}",
            *self.history.jobs.lines(),
            f"violations               {len(broken)}",
            *(f"  {line}" for line in broken[:20]),
        ]

    def _event_lines(self) -> list[str]:
        lines = []
        for name, count in Counter(event.name for event in self.events).items():
            line = f"{name:<25}{count}"
            if gaps_s := self.gaps_s(name):
                line += f", gap in writes: median {median(gaps_s):.2f} s"
                line += f", longest {max(gaps_s):.2f} s"
            lines.append(line)
        return lines

"""A change that somebody asks for: first it is a question, and then it is done."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from felixresp.client.connection import Word
from felixresp.web.letter_filter import LetterFilter
from felixresp.web.links import Value
from felixresp.web.visit import Visit


@dataclass(frozen=True, slots=True)
class Action:
    """How one speaks of it: “Put back 3 dead letters?”, “3 put back.”"""

    ask: str
    done: str
    right: str  # As XGROUP DESCRIBE has it in ``allowed``.
    place: str  # The page that shows what came of it.
    ends: bool = False  # Something is over then.


ACTIONS: Mapping[str, Action] = {
    "redrive": Action("Retry", "queued for retry", "redrive", "dead"),
    "discard": Action("Discard", "discarded", "discard", "dead", ends=True),
    "give-up": Action("Dead-letter", "dead-lettered", "nack", "entry", ends=True),
    "pause": Action("Pause", "paused", "pause", "queue"),
    "resume": Action("Resume", "resumed", "pause", "queue"),
}


@dataclass(frozen=True, slots=True)
class Plan:
    """Either with the IDs of entries, or with a filter that matches ``count``."""

    do: str
    key: bytes
    group: bytes
    ids: Sequence[bytes]
    wanted: LetterFilter
    count: int = 0

    @classmethod
    def read(cls, visit: Visit, now: int) -> Plan:
        """Raises ValueError for what no page of ours asks."""
        do = visit.text("do")
        if do not in ACTIONS:
            raise ValueError(do)
        ids = visit.names("id") if visit.text("which") != "match" else ()
        if ACTIONS[do].place == "entry" and not ids:
            raise ValueError(do)
        return cls(
            do,
            visit.name("key"),
            visit.name("group"),
            ids,
            LetterFilter.read(visit, now),
            visit.number("count"),
        )

    @property
    def deed(self) -> Action:
        return ACTIONS[self.do]

    @property
    def is_for_letters(self) -> bool:
        return self.deed.place == "dead"

    @property
    def amount(self) -> int:
        return len(self.ids) or self.count

    @property
    def may_grow(self) -> bool:
        """Others may match by now. To read all texts twice would take too long, but a
        limit holds then as well."""
        return self.is_for_letters and not self.ids and not self.wanted.text

    def words(self, user: str, limit: int) -> Sequence[Word]:
        """Never for more than ``limit`` where a filter says for which."""
        place = self.key, self.group
        if self.do == "give-up":
            reason = f"given up by {user or 'default'}"
            return "XNACK", *place, "FATAL", "IDS", 1, self.ids[0], "REASON", reason
        if not self.is_for_letters:
            return "XGROUP", self.do.upper(), *place
        which: Sequence[Word] = self.ids
        if not self.ids:
            if limit < 1:  # The server would take it for all.
                raise ValueError(limit)
            which = "ALL", *self.wanted.words(), "LIMIT", limit
        return "XDLQ", self.do.upper(), *place, *which

    def dry_run(self) -> Sequence[Word]:
        """What asks how many it would be."""
        which = "ALL", *self.wanted.words(), "DRYRUN"
        return "XDLQ", self.do.upper(), self.key, self.group, *which

    def values(self) -> Mapping[str, Value | None]:
        """For the question, asked again."""
        return {"do": self.do, **self.place(), **self.wanted.fixed_values()}

    def place(self) -> Mapping[str, Value | None]:
        """For a link to the page that shows what came of it."""
        values: dict[str, Value | None] = {"key": self.key, "group": self.group}
        if self.deed.place == "entry":
            values["id"] = self.ids[0]
        elif self.ids:
            values |= self.wanted.values()
        return values

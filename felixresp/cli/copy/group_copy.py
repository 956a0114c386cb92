"""Copies a group: where it stands, who has which entry, and what it gave up on.

The position was read before what is pending. So an entry that is handed out meanwhile
is new in the copy or pending there, never neither.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from felixresp.cli.copy.stream_info import GroupFacts
from felixresp.cli.output.progress import Report
from felixresp.client.connection import Request, Word, checked
from felixresp.client.endpoint import Endpoint, pairs
from felixresp.engine.ids import MAX_ID, format_id

_PAGE = 1000
# It has in Redis what waits to be handed out again; an XAUTOCLAIM takes it from there.
_NOBODY = b"unclaimed"
_NO_LETTERS = (
    "its dead letters were left, which only felixresp has: XDLQ REDRIVE puts them back"
    " into the queue, then copy again"
)
_NOT_CLAIMED = (
    "some of its pending entries could not be claimed: if the group is paused, resume"
    " it there, then copy again"
)

_Row = tuple[bytes, bytes, int, int]  # It has ID, consumer, idle ms and deliveries.


class GroupCopy:
    def __init__(self, source: Endpoint, target: Endpoint, report: Report) -> None:
        self._source = source
        self._target = target
        self._report = report

    def copy(
        self,
        key: bytes,
        name: bytes,
        old: GroupFacts,
        new: GroupFacts | None,
        last: bytes,
        *,
        whole: bool,
    ) -> None:
        """``last`` is the stream's last ID: after XGROUP SETID or XCLAIM FORCE, entries
        above the group's position are pending too. ``whole``: the group is there, but
        for its claims. Raises Refused."""
        is_native = self._source.is_felixresp and self._target.is_felixresp
        if not whole:
            self._place(key, name, old, new)
            self._create_consumers(key, name)
            if is_native:
                self._configure(key, name, old)  # It says how long claims stand.
        is_paused = old.is_paused if whole else new is not None and new.is_paused
        if is_native and is_paused:  # A paused group takes no claims.
            self._target.ask("XGROUP", "RESUME", key, name)
        self._copy_pending(key, name, last, whole=whole)
        if not whole:
            self._copy_letters(key, name, old)
        if is_native and old.is_paused:
            self._target.ask("XGROUP", "PAUSE", key, name)

    def _place(
        self, key: bytes, name: bytes, old: GroupFacts, new: GroupFacts | None
    ) -> None:
        read = -1 if old.entries_read is None else old.entries_read
        verb = "CREATE" if new is None else "SETID"
        if new is None or (new.head, new.entries_read) != (old.head, old.entries_read):
            position = old.head, "ENTRIESREAD", read
            self._target.ask("XGROUP", verb, key, name, *position)

    def _create_consumers(self, key: bytes, name: bytes) -> None:
        """Those that hold something come with it, but others may be known too."""
        consumers = self._source.ask("XINFO", "CONSUMERS", key, name)
        requests = [
            ("XGROUP", "CREATECONSUMER", key, name, pairs(consumer)[b"name"])
            for consumer in consumers
        ]
        checked(self._target.ask_all(requests))

    def _copy_pending(
        self, key: bytes, name: bytes, last: bytes, *, whole: bool
    ) -> None:
        start = b"-"
        while True:
            rows = self._source.ask("XPENDING", key, name, start, last, _PAGE)
            is_last = len(rows) < _PAGE or rows[-1][0] == last
            end = last if is_last else rows[-1][0]
            if not whole:
                self._finish(key, name, (start, end), {row[0] for row in rows})
            self._claim(key, name, rows, whole=whole)
            if is_last:
                return
            start = b"(" + end

    def _finish(
        self,
        key: bytes,
        name: bytes,
        limits: tuple[bytes, bytes],
        held: Collection[bytes],
    ) -> None:
        """What is pending in the target only was finished since it was copied."""
        start, end = limits
        while True:
            rows = self._target.ask("XPENDING", key, name, start, end, _PAGE)
            over = [row[0] for row in rows if row[0] not in held]
            if over:
                self._target.ask("XACK", key, name, *over)
                self._report.count("entries finished", len(over))
            if len(rows) < _PAGE or rows[-1][0] == end:
                return
            start = b"(" + rows[-1][0]

    def _claim(
        self, key: bytes, name: bytes, rows: Sequence[_Row], *, whole: bool
    ) -> None:
        """Entries that were handed out together differ in their IDs only."""
        alike: dict[tuple[bytes, int, int], list[bytes]] = defaultdict(list)
        for id_, consumer, idle_ms, deliveries in rows:
            alike[consumer, idle_ms, deliveries].append(id_)
        requests: list[Request] = []
        claims: list[list[bytes]] = []
        for (consumer, idle_ms, deliveries), ids in alike.items():
            count: Sequence[Word] = () if whole else ("RETRYCOUNT", deliveries)
            holder, since = consumer, ("IDLE", idle_ms)
            if not consumer and idle_ms < 0:  # Nobody has them.
                if whole:
                    continue
                if self._target.has_nack:
                    self._give_back(key, name, ids, deliveries)
                    continue
                holder, since = _NOBODY, ("TIME", 0)
            options = *since, *count, "FORCE", "JUSTID"
            requests.append(("XCLAIM", key, name, holder, 0, *ids, *options))
            claims.append(ids)
        replies = checked(self._target.ask_all(requests))
        self._report.count("entries pending", len(rows))
        if not whole:
            self._check_claimed(key, claims, replies)

    def _give_back(
        self, key: bytes, name: bytes, ids: Sequence[bytes], deliveries: int
    ) -> None:
        """Nobody has them. XNACK changes none that the target has given back already:
        so they are finished there first."""
        delays = self._delays(key, name, ids)
        requests: list[Request] = [("XACK", key, name, *ids)]
        for id_ in ids:
            options = "RETRYCOUNT", deliveries, *delays.get(id_, ()), "FORCE"
            requests.append(("XNACK", key, name, "SILENT", "IDS", 1, id_, *options))
        checked(self._target.ask_all(requests))

    def _delays(
        self, key: bytes, name: bytes, ids: Sequence[bytes]
    ) -> Mapping[bytes, Sequence[Word]]:
        """For how long nobody gets them, as XNACK takes it."""
        if not (self._source.is_felixresp and self._target.is_felixresp):
            return {}
        time = self._source.ask("TIME")
        told = self._source.ask_all([("XEXPLAIN", key, name, id_) for id_ in ids])
        now_ms = int(time[0]) * 1000 + int(time[1]) // 1000
        return {
            facts[b"id"]: ("DELAY", max(facts[b"until"] - now_ms, 0))
            for facts in (pairs(reply) for reply in told if isinstance(reply, list))
            if facts[b"state"] == b"delayed"
        }

    def _check_claimed(
        self, key: bytes, claims: Sequence[Sequence[bytes]], replies: Sequence[Any]
    ) -> None:
        """An entry that was deleted cannot be claimed: there is nothing left to do."""
        missing: list[bytes] = []
        for ids, reply in zip(claims, replies, strict=True):
            missing += set(ids).difference(reply)
        there = self._target.ask_all([("XRANGE", key, id_, id_) for id_ in missing])
        if any(there):
            self._report.leave(key, _NOT_CLAIMED)
        if gone := there.count([]):
            self._report.count("pending without an entry", gone)

    def _configure(self, key: bytes, name: bytes, old: GroupFacts) -> None:
        new = pairs(self._target.ask("XGROUP", "CONFIG", "GET", key, name))
        others = [
            word
            for setting, value in old.settings.items()
            if setting in new and new[setting] != value
            for word in (setting, value)
        ]
        if others:
            self._target.ask("XGROUP", "CONFIG", "SET", key, name, *others)

    def _copy_letters(self, key: bytes, name: bytes, old: GroupFacts) -> None:
        """In the target they may also come from copied claims that lapsed."""
        if not self._target.is_felixresp:
            if old.letters:
                self._report.leave(key, _NO_LETTERS)
            return
        theirs = self._letters(self._source, key, name) if old.letters else {}
        ours = self._letters(self._target, key, name)
        if over := [id_ for id_ in ours if id_ not in theirs]:
            self._target.ask("XDLQ", "DISCARD", key, name, *over)
        requests = []
        for id_, letter in theirs.items():
            if id_ not in ours:
                ids, count = ("IDS", 1, id_), ("RETRYCOUNT", letter[b"attempts"])
                options = *count, "REASON", letter[b"reason"], "FORCE"
                requests.append(("XNACK", key, name, "FATAL", *ids, *options))
        if any(reply != 1 for reply in self._target.ask_all(requests)):
            self._report.leave(key, "some of its dead letters could not be taken")

    def _letters(
        self, end: Endpoint, key: bytes, name: bytes
    ) -> Mapping[bytes, Mapping[bytes, Any]]:
        """A group has a limited number of them."""
        letters, start = {}, b"-"
        while True:
            rows = end.ask("XDLQ", "LIST", key, name, start, b"+", "COUNT", _PAGE)
            letters.update({row[b"id"]: row for row in map(pairs, rows)})
            if len(rows) < _PAGE or format_id(MAX_ID) in letters:
                return letters
            start = b"(" + pairs(rows[-1])[b"id"]

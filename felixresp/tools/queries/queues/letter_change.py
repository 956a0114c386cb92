"""Select dead letters, and redrive or discard exactly those.

Except in a restart, a task's result, steps and parent are left alone: the worker that
runs a redriven job sees to them, and a parent can still retry a discarded child.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from felixresp.client.round_trips import Command, RoundTrips, ask
from felixresp.engine.partitions import queue_of
from felixresp.tools.queries.connection import Arg
from felixresp.tools.queries.details import Letter
from felixresp.tools.queries.finding import AmbiguousID, find_by_own_id, is_entry_id
from felixresp.tools.queries.jobs import Job
from felixresp.tools.queries.queues import (
    ask_each,
    ask_each_if_possible,
    id_order,
    read_rows,
)
from felixresp.tools.queries.queues.orphans import Orphans
from felixresp.tools.queries.queues.restart import Restart
from felixresp.tools.queries.text_replies import as_bytes

EXAMPLES = 3  # Dead letters that a question shows.
_BATCH = 1000  # IDs per request.


def find_letters(
    keys: Sequence[bytes], group: bytes, id_: bytes
) -> RoundTrips[list[Letter]]:
    """Find the dead letter with this entry ID or own ID. An entry ID without its
    sequence number stands for all of that millisecond. Raises AmbiguousID."""
    if is_entry_id(id_) and (found := (yield from letters_at(keys, group, id_))):
        return found
    job = yield from find_by_own_id(keys, group, id_, prefer=("dead",))
    return (yield from letters_at([job.key], group, job.id)) if job else []


def letters_at(
    keys: Sequence[bytes], group: bytes, entry_id: bytes
) -> RoundTrips[list[Letter]]:
    """Read the dead letters at an entry ID. Raises AmbiguousID."""
    replies = yield from ask_each(
        keys, lambda key: ("XDLQ", "LIST", key, group, entry_id, entry_id)
    )
    holders = [key for key in keys if replies[key]]
    # The queue's own stream has no other name, so it wins over the partitions.
    if len(holders) > 1 and holders[0] != queue_of(holders[0]):
        raise AmbiguousID([Job(entry_id, "dead", key=key) for key in holders])
    return read_rows(Letter, {key: replies[key] for key in holders[:1]})


def with_fields(letter: Letter) -> RoundTrips[Letter]:
    """Add the fields that XDLQ LIST leaves out, if the user may read them."""
    if letter.fields is not None or not letter.present:
        return letter
    found = yield from ask_each_if_possible(
        [letter.stream], lambda key: ("XRANGE", key, letter.id, letter.id)
    )
    for _, words in found.get(letter.stream, ()):
        return replace(letter, fields=list(zip(words[::2], words[1::2], strict=True)))
    return letter


class LetterChange:
    """A "redrive" or "discard" of the dead letters that were added to it: by their IDs,
    or as the matches of a filter. After an error, ``done`` tells how far it got."""

    def __init__(
        self,
        do: str,
        group: bytes,
        *,
        include_orphans: bool = True,
        restart: Restart | None = None,
    ) -> None:
        self.do = do
        self.group = group
        self.restart = restart
        self.orphans = Orphans(group, include=include_orphans or do == "discard")
        self.count = self.done = 0
        self.examples: list[Letter] = []
        self._ids: dict[bytes, list[bytes]] = {}
        self._filters: Sequence[Arg] = ()
        self._matches: dict[bytes, int] = {}  # The most to take from each stream.

    def applies_to(self, letter: Letter) -> bool:
        """Tell whether the change can be made to this dead letter.

        A dead letter whose entry was deleted can only be discarded.
        """
        return bool(letter.present) or self.do == "discard"

    def add_ids(self, key: bytes, ids: Sequence[bytes]) -> None:
        self._ids.setdefault(key, []).extend(ids)
        self.count += len(ids)

    def add_letters(self, letters: Sequence[Letter]) -> None:
        self.add_examples(letters)
        for letter in filter(self.applies_to, letters):
            self.add_ids(letter.stream, [letter.id])

    def add_examples(self, letters: Iterable[Letter]) -> None:
        self.examples = [*self.examples, *filter(self.applies_to, letters)][:EXAMPLES]

    @property
    def lacks_examples(self) -> bool:
        return len(self.examples) < min(self.count, EXAMPLES)

    def count_matches(
        self, keys: Sequence[bytes], filters: Sequence[Arg]
    ) -> RoundTrips[None]:
        """Select what matches now. UNTIL among the filters keeps later failures out."""
        self._filters = filters
        for key in keys:
            if (yield from self._needs_ids(key, filters)):
                yield from self._list_matches(key)
            else:
                dry_run = self._command(key, "ALL", *filters, "DRYRUN")
                (self._matches[key],) = yield from ask(dry_run)
                self.count += self._matches[key]

    def _needs_ids(self, key: bytes, filters: Sequence[Arg]) -> RoundTrips[bool]:
        """Tell whether the matches cannot be left to one command of the server."""
        if self.restart:
            return True
        return (yield from self.orphans.may_match(key, *filters))

    def _list_matches(self, key: bytes) -> RoundTrips[None]:
        start = b"-"
        while True:
            request = "XDLQ", "LIST", key, self.group, start, "+", *self._filters
            (rows,) = yield from ask((*request, "COUNT", _BATCH))
            page = read_rows(Letter, {key: as_bytes(rows)})
            letters = {one.id: one for one in page}
            ids = yield from self.orphans.filter_ids(key, list(letters))
            self.add_letters([letters[id_] for id_ in ids])
            if len(page) < _BATCH:
                return
            start = b"(" + page[-1].id

    @property
    def filtered_keys(self) -> Sequence[bytes]:
        """Return the streams whose matches were only counted, without examples."""
        return list(self._matches)

    def expect_matches(
        self, keys: Sequence[bytes], filters: Sequence[Arg], count: int
    ) -> RoundTrips[None]:
        """Select at most ``count`` matches, which an earlier search has counted. With
        children among them, they are counted again."""
        for key in keys:
            if (yield from self._needs_ids(key, filters)):
                yield from self.count_matches(keys, filters)
                return
        self._filters = filters
        self.count = count
        self._matches = dict.fromkeys(keys, count)

    @property
    def is_by_filter(self) -> bool:
        return not (self._ids or self.orphans.count)

    def first_command(self) -> Command:
        """Return the request with which a change without a restart begins."""
        for key, ids in self._batches():
            return self._command(key, *ids)
        return next(self._filter_commands())

    def run(self) -> RoundTrips[None]:
        """Make the change. Raises ReplyError."""
        batches = list(self._batches())
        if self.restart:
            for key, ids in batches:
                yield from self.restart.prepare(key, ids)
        for key, selected in batches:
            # A parent may have caught a failure while the question was open.
            ids = yield from self.orphans.filter_ids(key, selected)
            self.count -= len(selected) - len(ids)
            if self.do == "redrive":
                done = yield from redrive(key, self.group, ids, self.restart)
            else:
                (done,) = yield from ask(self._command(key, *ids))
            self.done += done
        for command in self._filter_commands():
            (done,) = yield from ask(command)
            self.done += done

    @property
    def gone(self) -> int:
        """Count those that were no dead letters any more when it was their turn."""
        return self.count - self.done - (self.restart.busy if self.restart else 0)

    def _batches(self) -> Iterator[tuple[bytes, list[bytes]]]:
        """Yield at most ``count`` IDs. Sorted, a batch spans few other dead letters."""
        left = self.count
        for key, added in self._ids.items():
            ids = sorted(added[:left], key=id_order)
            left -= len(ids)
            for start in range(0, len(ids), _BATCH):
                yield key, ids[start : start + _BATCH]

    def _filter_commands(self) -> Iterator[Command]:
        """Yield the requests. The LIMIT of each follows from what is done by then."""
        for key, matches in self._matches.items():
            limit = min(matches, self.count - self.done)
            if limit > 0:  # LIMIT 0 would mean all.
                yield self._command(key, "ALL", *self._filters, "LIMIT", limit)

    def _command(self, key: bytes, *which: Arg) -> Command:
        return "XDLQ", self.do.upper(), key, self.group, *which


def redrive(
    key: bytes, group: bytes, ids: Sequence[bytes], restart: Restart | None
) -> RoundTrips[int]:
    """Redrive the dead letters among these entries, and return their number."""
    if not ids:
        return 0
    if restart:
        return (yield from restart.redrive(key, ids))
    (done,) = yield from ask(("XDLQ", "REDRIVE", key, group, *ids))
    return int(done)

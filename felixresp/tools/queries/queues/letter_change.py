"""Select dead letters, and redrive or discard exactly those.

A task's result, steps and parent are left alone: the worker that runs a redriven job
sees to them, and a parent can still retry a child that was discarded.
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
from felixresp.tools.queries.queues import ask_each, ask_each_if_possible, read_rows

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

    def __init__(self, do: str, group: bytes) -> None:
        self.do, self.group = do, group
        self.count = self.done = 0
        self.examples: list[Letter] = []
        self._ids: dict[bytes, list[bytes]] = {}
        self._filters: Sequence[Arg] = ()
        self._matches: dict[bytes, int] = {}  # The most to take from each stream.

    def applies_to(self, letter: Letter) -> bool:
        """A dead letter whose entry was deleted can only be discarded."""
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
            dry_run = self._command(key, "ALL", *filters, "DRYRUN")
            (self._matches[key],) = yield from ask(dry_run)
        self.count = sum(self._matches.values())

    def expect_matches(
        self, keys: Sequence[bytes], filters: Sequence[Arg], count: int
    ) -> None:
        """Select at most ``count`` matches, which an earlier search has counted."""
        self._filters, self.count = filters, count
        self._matches = dict.fromkeys(keys, count)

    def commands(self) -> Iterator[Command]:
        """Yield the requests. The LIMIT of each follows from what is done by then."""
        for key, ids in self._ids.items():
            for at in range(0, len(ids), _BATCH):
                yield self._command(key, *ids[at : at + _BATCH])
        for key, matches in self._matches.items():
            limit = min(matches, self.count - self.done)
            if limit > 0:  # LIMIT 0 would mean all.
                yield self._command(key, "ALL", *self._filters, "LIMIT", limit)

    def run(self) -> RoundTrips[None]:
        """Make the change. Raises ReplyError."""
        for command in self.commands():
            (done,) = yield from ask(command)
            self.done += done

    def _command(self, key: bytes, *which: Arg) -> Command:
        return "XDLQ", self.do.upper(), key, self.group, *which


def redrive(key: bytes, group: bytes, ids: Sequence[bytes]) -> RoundTrips[int]:
    """Redrive the dead letters among these entries, and return their number."""
    change = LetterChange("redrive", group)
    change.add_ids(key, ids)
    yield from change.run()
    return change.done

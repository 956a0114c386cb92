"""Copy hashes, lists, sets and sorted sets to or from felixresp, page by page.

A collection whose content differs in the target is deleted there and written anew.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, islice

from felixresp.cli.copy.collection_pages import (
    HASH,
    LIST,
    SET,
    ZSET,
    Collection,
    Content,
    Page,
    is_as_noted,
    read_collections,
)
from felixresp.cli.copy.expiry import written_expiry_ms
from felixresp.cli.copy.notes import CHANGED, Note, Notes
from felixresp.cli.copy.paging import key_batches
from felixresp.cli.output.progress import Report
from felixresp.client.errors import ReplyError
from felixresp.tools.queries.connection import Request, checked
from felixresp.tools.queries.endpoint import Endpoint

_ADD = {HASH: "HSET", LIST: "RPUSH", SET: "SADD", ZSET: "ZADD"}
_LENGTH = {HASH: "HLEN", LIST: "LLEN", SET: "SCARD", ZSET: "ZCARD"}
_NO_FIELD_EXPIRY = "without the expiry of its fields, which the target does not support"
_NO_MEMBER_EXPIRY = (
    "without the expiry of its members, which the target does not support: they stay"
    " until a program removes them"
)


class CollectionCopy:
    def __init__(
        self,
        source: Endpoint,
        target: Endpoint,
        notes: Notes,
        report: Report,
        *,
        replace: bool,
    ) -> None:
        self._source = source
        self._target = target
        self._notes = notes
        self._report = report
        self._replace = replace

    def copy(
        self,
        types: Mapping[bytes, bytes],
        sizes: Mapping[bytes, int],
        target_types: Mapping[bytes, bytes],
    ) -> None:
        """Copy the keys of ``types``. In ``target_types`` each key has the same type as
        in the source, or ``none``."""

        def copy_batch(keys: Sequence[bytes]) -> None:
            in_source = read_collections(
                self._source, {k: types[k] for k in keys}, sizes
            )
            in_target = read_collections(
                self._target, {key: target_types[key] for key in in_source}, sizes
            )
            stale = self._stale(in_source, in_target)

            # Note the keys before writing them. Otherwise, after an interruption, the
            # next run would take a partial collection for another client's and skip it.
            self._notes.write({each.key: Note() for each in stale})
            existing = [each.key for each in stale if each.key in in_target]
            checked(self._target.ask_all([("UNLINK", key) for key in existing]))

            self._write_small([each for each in stale if not each.first.cursor])
            for each in stale:
                if each.first.cursor:
                    self._write_large(each)

        for batch in key_batches(list(types), sizes):
            self._report.skip_refused(copy_batch, batch)

    def _stale(
        self,
        in_source: Mapping[bytes, Collection],
        in_target: Mapping[bytes, Collection],
    ) -> Sequence[Collection]:
        """Return the source's collections that must, and may, be written."""
        notes = self._notes.of(list(in_source))
        stale, already_equal = [], {}
        for key, collection in in_source.items():
            note = notes.get(key)
            if key not in in_target or (note is not None and note.half_done):
                stale.append(collection)
                continue

            existing = in_target[key].fingerprint()
            if existing == collection.content(self._pages(collection)).fingerprint():
                if note is None or note.target != existing:
                    already_equal[key] = Note(existing, existing)
            elif self._replace or (note and is_as_noted(existing, note.target)):
                stale.append(collection)
            else:
                self._report.skip(key, CHANGED)

        self._notes.write(already_equal)
        return stale

    def _pages(self, collection: Collection) -> Iterator[Page]:
        """Yield the source's pages as the target can hold them."""
        # Only Redis has set members that expire, so then the target is felixresp.
        is_set = collection.kind == SET
        omission = _NO_MEMBER_EXPIRY if is_set else _NO_FIELD_EXPIRY
        for page in collection.pages():
            if page.expiries and (is_set or not self._target.has_field_expiry):
                self._report.omit(collection.key, omission, sets_status=is_set)
                yield Page(page.members, page.cursor)
            else:
                yield page

    def _write_small(self, collections: Sequence[Collection]) -> None:
        """Write collections of one page, all in one pipeline."""
        pages = [next(self._pages(each)) for each in collections]
        requests = [
            [*_additions(each, page), *_expiry(each)]
            for each, page in zip(collections, pages, strict=True)
        ]
        replies = iter(self._target.ask_all(chain.from_iterable(requests)))

        written = {}
        for each, page, sent in zip(collections, pages, requests, strict=True):
            try:
                checked(list(islice(replies, len(sent))))
            except ReplyError as error:
                self._report.skip(each.key, f"the target refused it: {error}")
            else:
                fingerprint = each.content([page]).fingerprint()
                written[each.key] = Note(fingerprint, fingerprint)
        self._notes.write(written)
        self._report.count("values written", len(written))

    def _write_large(self, collection: Collection) -> None:
        key, content = collection.key, Content(collection)
        for page in self._pages(collection):
            checked(self._target.ask_all(_additions(collection, page)))
            content.add(page)
            self._report.count("members written", len(page.members))

        requests = [*_expiry(collection), (_LENGTH[collection.kind], key)]
        fingerprint = content.fingerprint()
        if checked(self._target.ask_all(requests))[-1] != content.count:
            # The source's scan returned a member twice, or some members have expired.
            # So take the fingerprint from what the target really holds.
            found = read_collections(self._target, {key: collection.kind}, {})
            fingerprint = found[key].fingerprint() if found else fingerprint

        self._notes.write({key: Note(fingerprint, fingerprint)})
        self._report.count("values written")


def _additions(collection: Collection, page: Page) -> Iterator[Request]:
    if page.members:
        yield _ADD[collection.kind], collection.key, *chain.from_iterable(page.members)
    by_time = defaultdict(list)
    for name, expire_ms in page.expiries.items():
        by_time[expire_ms].append(name)
    for expire_ms, names in by_time.items():
        yield "HPEXPIREAT", collection.key, expire_ms, "FIELDS", len(names), *names


def _expiry(collection: Collection) -> Iterator[Request]:
    if collection.expire_ms >= 0:
        key = collection.key
        yield "PEXPIREAT", key, written_expiry_ms(key, collection.expire_ms)

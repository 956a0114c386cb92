"""Read a queue's history of succeeded jobs, for XJOB SCAN and XFIND."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence

from felixresp.commands.context import Context
from felixresp.commands.error_texts import CommandError
from felixresp.commands.groups.xjob.scan import Job, Scan
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.lanes.fields import value_of
from felixresp.engine.groups.stats.job_history import cut_value
from felixresp.engine.ids import MAX_ID, InvalidID, format_id, parse_id
from felixresp.engine.streams.nodes import decode_fields
from felixresp.engine.streams.stream import Stream
from felixresp.job_format import HISTORY_NAME, RECORD_VALUE_BYTES, side_key_bytes
from felixresp.protocol.reply import Map, Reply

SUCCEEDED = b"succeeded"
# The fields that a record copies from the job's entry. The option KEY works only if the
# group's key-field is one of them.
_KEY_FIELDS = b"task", b"args", b"kwargs", b"key", b"once", b"id"
# The fields that TEXT searches. Times and counts are left out, because they would match
# most short numbers.
_SEARCHED = *_KEY_FIELDS, b"result", b"steps"
_SHOWN = *_SEARCHED, b"parent", b"delivered", b"redriven", b"cut"
_KEY_NOT_KEPT = b"ERR A history does not keep this group's key-field: search by text"


class ScanHistory(Scan):
    """Scans the records that pass a filter, newest first. The position is MAX_ID minus
    a record's ID, so that it grows as in other scans."""

    def read_key_field(self, group: Group | None) -> None:
        super().read_key_field(group)
        if self._key_field and self._key_field not in _KEY_FIELDS:
            raise CommandError(_KEY_NOT_KEPT)

    def advance(self, stream: Stream, group: Group | None, start: int) -> Sequence[Job]:  # noqa: ARG002
        newest = MAX_ID - start
        at = bisect_right(stream.nodes, newest, key=lambda node: node.first)
        if not at:
            self.position = None
            return ()

        node, jobs = stream.nodes[at - 1], list[Job]()
        oldest = node.first
        if self._may_have_text(stream, node):
            view = stream.view(node)
            for position in reversed(range(view.position(newest + 1))):
                if view.is_live(position) and self._is_match(view.entry(position)):
                    jobs.append(Job(view.ids[position], view.entry(position)))
                if len(jobs) == self.wanted:
                    oldest = view.ids[position]
                    break

        self.position = MAX_ID - oldest + 1
        self.wanted -= len(jobs)
        return jobs

    def _is_match(self, record: bytes) -> bool:
        if not self._matches(record):
            return False
        if self._is_id:
            return True
        self.work += len(_SEARCHED) * len(record)
        values = (value_of(record, name) for name in _SEARCHED)
        return any(map(self._has_text, values)) or self._names_parent(record)

    def _names_parent(self, record: bytes) -> bool:
        """Whether the text is the start of the field ``parent``, or a whole string in
        it, such as the job ID. A part of its times and counts does not match."""
        parent = value_of(record, b"parent")
        strings = (b',"%b",' % form for form in (self._text, self._escaped) if form)
        return parent.startswith(self._text) or any(one in parent for one in strings)

    def _has_key(self, entry: bytes, key: bytes) -> bool:
        # A record keeps only the start of a long value, and names that field in "cut".
        is_long = len(key) > RECORD_VALUE_BYTES
        if not super()._has_key(entry, cut_value(key) if is_long else key):
            return False
        return is_long == (self._key_field in value_of(entry, b"cut").split())

    def _has_id(self, entry: bytes) -> bool:
        return super()._has_id(entry) or self._text == value_of(entry, b"entry")


def history_of(ctx: Context, key: bytes) -> Stream | None:
    history = ctx.keyspace.get(ctx.client.db, side_key_bytes(key, HISTORY_NAME))
    return history if isinstance(history, Stream) else None


def may_read_history(ctx: Context, command: bytes, key: bytes) -> bool:
    user = ctx.server.users.effective_user(ctx.client)
    history_key = side_key_bytes(key, HISTORY_NAME)
    return user is not None and user.may_see(command, history_key, None)


def record_row(record: Job) -> Reply:
    """Return a record's row, in the form of any job's. Anyone may have added the record
    with XADD, so its fields may be missing or malformed."""
    strings = [one[:RECORD_VALUE_BYTES] for one in decode_fields(record.entry)]
    values = dict(zip(strings[::2], strings[1::2], strict=True))
    attempts = values.get(b"attempts", b"")[:18]
    fields = [(name, values[name]) for name in _SHOWN if name in values]
    try:
        entry_id = parse_id(values.get(b"entry", b""))
    except InvalidID:
        entry_id = 0

    return Map(
        (
            (b"id", format_id(entry_id)),
            (b"state", SUCCEEDED),
            (b"attempts", int(attempts) if attempts.isdigit() else 0),
            (b"consumer", b""),
            (b"since", record.id >> 64),
            (b"until", 0),
            (b"reason", b""),
            (b"fields", [string for field in fields for string in field]),
            (b"cut", int(b"cut" in values)),
            (b"record", format_id(record.id)),
        )
    )

"""Journal encoding of group changes: consumers, claims, dead letters, settings."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from struct import Struct
from typing import Final

from felixresp.build_info import COMPILED
from felixresp.engine.changes import (
    Change,
    Charged,
    Claimed,
    Configured,
    ConsumerCreated,
    ConsumerDeleted,
    Delivered,
    Died,
    Discarded,
    Extended,
    Finished,
    Forced,
    GroupCreated,
    GroupDestroyed,
    GroupMoved,
    HandedBack,
    KeyRuleChanged,
    Lapsed,
    Passed,
    ReadAhead,
    Redriven,
    Refunded,
    Sought,
    Taken,
    Tally,
    WindowsShifted,
)
from felixresp.engine.errors import UnknownTag
from felixresp.engine.groups.consumers.handouts import Consumer
from felixresp.engine.groups.consumers.interning import interned
from felixresp.engine.groups.dlq.dead_letters import DeadLetter
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.modes import MODES
from felixresp.engine.ids import EntryID
from felixresp.engine.payload.packing import pack_id, unpack_id
from felixresp.storage.formats.fields import (
    TARGET,
    Formats,
    Targets,
    clamp_count,
    clamp_time,
    pack_ids,
    pack_listed,
    read_ids,
    read_texts,
    unpack_ids,
    write_ids,
    write_target,
)
from felixresp.storage.formats.skippable_codec import (
    Skippable,
    decode_change,
    encode_change,
)

if COMPILED:
    from felixresp import native


def _encode_read(count: int | None) -> int:
    """Encode ``entries_read``: the count plus one, or 0 if unknown."""
    return 0 if count is None else count + 1


def _decode_read(count: int) -> int | None:
    return count - 1 if count else None


# --- the group and its head

# Fields: kind, group, stream, head, entries read, entries up to the head, and name
# length.
_CREATED: Final = Struct("<BQQ16sQQQ")


def _write_group_created(c: GroupCreated) -> bytes:
    group = c.target
    counts = _encode_read(c.entries_read), c.entries_up_to_head, len(group.name)
    numbers = group.number, group.stream.number
    return _CREATED.pack(c.KIND, *numbers, pack_id(c.head), *counts) + group.name


def _read_group_created(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    fields = _CREATED.unpack_from(data, at)
    _, number, stream, head, read, up_to_head, length = fields
    at += _CREATED.size
    group = Group(targets.stream(stream), number, data[at : at + length])
    targets.groups[number] = group
    change = GroupCreated(group, unpack_id(head), _decode_read(read), up_to_head)
    return change, at + length


def _read_group_destroyed(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number = TARGET.unpack_from(data, at)
    return GroupDestroyed(targets.forget_group(number)), at + TARGET.size


# Fields: kind, group, head, entries read and entries up to the head.
_MOVED: Final = Struct("<BQ16sQQ")


def _write_moved(c: GroupMoved | Passed) -> bytes:
    read = _encode_read(c.entries_read)
    head = pack_id(c.head)
    return _MOVED.pack(c.KIND, c.target.number, head, read, c.entries_up_to_head)


def _read_group_moved(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number, head, read, up_to_head = _MOVED.unpack_from(data, at)
    counts = unpack_id(head), _decode_read(read), up_to_head
    return GroupMoved(targets.groups[number], *counts), at + _MOVED.size


def _read_passed(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number, head, read, up_to_head = _MOVED.unpack_from(data, at)
    counts = unpack_id(head), _decode_read(read), up_to_head
    return Passed(targets.groups[number], *counts), at + _MOVED.size


# Fields: kind, group, head, entries read, entries up to the head, and now.
_SOUGHT: Final = Struct("<BQ16sQQq")


def _write_sought(c: Sought) -> bytes:
    counts = _encode_read(c.entries_read), c.entries_up_to_head
    return _SOUGHT.pack(c.KIND, c.target.number, pack_id(c.head), *counts, c.now_ms)


def _read_sought(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number, head, read, up_to_head, now_ms = _SOUGHT.unpack_from(data, at)
    counts = unpack_id(head), _decode_read(read), up_to_head
    return Sought(targets.groups[number], *counts, now_ms), at + _SOUGHT.size


# --- passed-over entries

_MASKS: Final = Struct("<I")  # The number of masks.
_MASK: Final = Struct("<16sI")  # Fields: the node's first id and the bits' length.


def encode_bits(bits: int) -> bytes:
    return bits.to_bytes(bits.bit_length() + 7 >> 3, "little")


def _pack_masks(head: bytes, masks: dict[EntryID, int]) -> bytes:
    parts = [head, _MASKS.pack(len(masks))]
    for first, bits in masks.items():
        packed = encode_bits(bits)
        parts.append(_MASK.pack(pack_id(first), len(packed)))
        parts.append(packed)
    return b"".join(parts)


def _read_masks(data: bytes, at: int) -> tuple[dict[EntryID, int], int]:
    (count,) = _MASKS.unpack_from(data, at)
    at += _MASKS.size
    masks = {}
    for _ in range(count):
        first, length = _MASK.unpack_from(data, at)
        at += _MASK.size + length
        masks[unpack_id(first)] = int.from_bytes(data[at - length : at], "little")
    return masks, at


def _write_read_ahead(c: ReadAhead) -> bytes:
    read = _encode_read(c.entries_read)
    head = pack_id(c.head)
    fixed = _MOVED.pack(c.KIND, c.target.number, head, read, c.entries_up_to_head)
    return _pack_masks(fixed, c.masks)


def _read_read_ahead(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number, head, read, up_to_head = _MOVED.unpack_from(data, at)
    masks, end = _read_masks(data, at + _MOVED.size)
    counts = unpack_id(head), _decode_read(read), up_to_head
    return ReadAhead(targets.groups[number], masks, *counts), end


def _write_taken(c: Taken) -> bytes:
    return _pack_masks(TARGET.pack(c.KIND, c.target.number), c.masks)


def _read_taken(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number = TARGET.unpack_from(data, at)
    masks, end = _read_masks(data, at + TARGET.size)
    return Taken(targets.groups[number], masks), end


# --- the group's settings; records.py writes them too

# Fields: kind, group, paused, learned ms, deadline and number of settings.
_CONFIGURED: Final = Struct("<BQ?qqI")
_SETTING: Final = Struct("<II")  # Fields: lengths of name and value.


def encode_settings(settings: Mapping[str, str]) -> bytes:
    parts: list[bytes] = []
    for texts in settings.items():
        name, value = [text.encode(errors="surrogateescape") for text in texts]
        parts += (_SETTING.pack(len(name), len(value)), name, value)
    return b"".join(parts)


def decode_settings(data: bytes, at: int, count: int) -> tuple[dict[str, str], int]:
    """Return the settings that start at ``at``, and the end offset."""
    settings = {}
    for _ in range(count):
        lengths = _SETTING.unpack_from(data, at)
        texts, at = read_texts(data, at + _SETTING.size, lengths)
        name, value = [text.decode(errors="surrogateescape") for text in texts]
        # Unlike other settings, the mode decides what the group's changes mean.
        if name == "mode" and value not in MODES:
            raise UnknownTag(value, "group mode")
        settings[name] = value
    return settings, at


def _write_configured(c: Configured) -> bytes:
    times = clamp_time(c.learned_visibility_ms), clamp_time(c.deadline_ms)
    head = _CONFIGURED.pack(c.KIND, c.target.number, c.paused, *times, len(c.own))
    return head + encode_settings(c.own)


def _read_configured(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number, paused, *times, count = _CONFIGURED.unpack_from(data, at)
    own, end = decode_settings(data, at + _CONFIGURED.size, count)
    return Configured(targets.groups[number], own, paused, *times), end


# --- consumers

# Fields: kind, group, consumer, seen ms, active ms and name length.
_CONSUMER: Final = Struct("<BQQqqQ")


def _write_consumer_created(c: ConsumerCreated) -> bytes:
    consumer = c.consumer
    times, name = (consumer.seen_ms, consumer.active_ms), consumer.name
    numbers = c.target.number, consumer.number
    return _CONSUMER.pack(c.KIND, *numbers, *times, len(name)) + name


def _read_consumer_created(
    targets: Targets, data: bytes, at: int
) -> tuple[Change, int]:
    _, group, number, seen_ms, active_ms, length = _CONSUMER.unpack_from(data, at)
    at += _CONSUMER.size
    consumer = Consumer(number, data[at : at + length])
    consumer.seen_ms, consumer.active_ms = seen_ms, active_ms
    targets.consumers[group, number] = consumer
    return ConsumerCreated(targets.groups[group], consumer), at + length


_CONSUMER_DELETED: Final = Struct("<BQQ")  # Fields: kind, group and consumer.


def _write_consumer_deleted(c: ConsumerDeleted) -> bytes:
    return _CONSUMER_DELETED.pack(c.KIND, c.target.number, c.consumer.number)


def _read_consumer_deleted(
    targets: Targets, data: bytes, at: int
) -> tuple[Change, int]:
    _, group, number = _CONSUMER_DELETED.unpack_from(data, at)
    consumer = targets.consumers.pop((group, number))
    return ConsumerDeleted(targets.groups[group], consumer), at + _CONSUMER_DELETED.size


# --- claims

# Fields: kind, group, consumer, head, entries read, entries up to the head, now,
# deadline, nonce, user length and number of ids.
_DELIVERED: Final = Struct("<BQQ16sQQqqQII")
_DELIVERED_KIND: Final = Delivered.KIND  # Avoids a slow class attribute lookup.


def _pack_delivered(  # noqa: PLR0913, PLR0917 - the fields
    kind: int,
    group: int,
    consumer: int,
    head: EntryID,
    read: int,
    up_to_head: int,
    now_ms: int,
    deadline_ms: int,
    nonce: int,
    ids: list[EntryID],
    user: bytes,
) -> bytes:
    numbers = read, up_to_head, now_ms, deadline_ms, nonce, len(user), len(ids)
    fixed = _DELIVERED.pack(kind, group, consumer, pack_id(head), *numbers)
    return b"".join((fixed, pack_ids(ids), user))


pack_delivered: Final[Callable[..., bytes]] = (
    native.pack_delivered if COMPILED else _pack_delivered
)


def write_delivered(c: Delivered) -> bytes:
    member = c.member
    return pack_delivered(
        _DELIVERED_KIND,
        c.target.number,
        member.consumer.number,
        c.head,
        _encode_read(c.entries_read),
        c.entries_up_to_head,
        c.now_ms,
        c.deadline_ms,
        c.nonce,
        c.ids,
        member.user,
    )


def _read_delivered(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    fields = _DELIVERED.unpack_from(data, at)
    _, number, consumer, head, read, up_to_head, *claim, user_len, count = fields
    ids, at = unpack_ids(data, at + _DELIVERED.size, count)
    member = targets.member(number, consumer, data[at : at + user_len])
    counts = unpack_id(head), _decode_read(read), up_to_head
    change = Delivered(targets.groups[number], member, ids, *counts, *claim)
    return change, at + user_len


# Fields: id, attempts, deliveries and first ms.
_TALLY: Final = Struct("<16sQQq")


def clamp_tally(tally: Tally) -> tuple[int, int, int]:
    attempts, deliveries, first_ms = tally
    return clamp_count(attempts), clamp_count(deliveries), clamp_time(first_ms)


def _pack_tallies(tallies: Mapping[EntryID, Tally]) -> list[bytes]:
    return [
        _TALLY.pack(id_.to_bytes(16, "big"), *clamp_tally(tally))
        for id_, tally in tallies.items()
    ]


def _read_tallies(data: bytes, at: int, count: int) -> tuple[dict[EntryID, Tally], int]:
    end = at + count * _TALLY.size
    found = _TALLY.iter_unpack(data[at:end])
    return {unpack_id(id_): Tally(*tally) for id_, *tally in found}, end


# Fields: kind, group, consumer, idle since, began, deadline, nonce, lengths of user and
# outcome, and number of tallies.
_CLAIMED: Final = Struct("<BQQqqqQIII")


def _write_claimed(c: Claimed) -> bytes:
    user = c.member.user
    head = _CLAIMED.pack(
        c.KIND,
        c.target.number,
        c.member.consumer.number,
        clamp_time(c.idle_since_ms),
        clamp_time(c.began_ms),
        clamp_time(c.deadline_ms),
        c.nonce,
        len(user),
        len(c.outcome),
        len(c.tallies),
    )
    return b"".join((head, *_pack_tallies(c.tallies), user, c.outcome))


def _read_claimed(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    fields = _CLAIMED.unpack_from(data, at)
    _, number, consumer, idle_since_ms, began_ms, deadline_ms, nonce, *lengths = fields
    user_len, outcome_len, count = lengths
    tallies, at = _read_tallies(data, at + _CLAIMED.size, count)
    (user, outcome), at = read_texts(data, at, (user_len, outcome_len))
    group, member = targets.groups[number], targets.member(number, consumer, user)
    times = idle_since_ms, began_ms, deadline_ms
    return Claimed(group, member, tallies, *times, nonce, outcome), at


# Fields: kind, group, idle since, deadline and number of ids.
_EXTENDED: Final = Struct("<BQqqI")


def _write_extended(c: Extended) -> bytes:
    times = clamp_time(c.idle_since_ms), clamp_time(c.deadline_ms)
    head = _EXTENDED.pack(c.KIND, c.target.number, *times, len(c.ids))
    return head + pack_ids(c.ids)


def _read_extended(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number, *times, count = _EXTENDED.unpack_from(data, at)
    ids, end = unpack_ids(data, at + _EXTENDED.size, count)
    return Extended(targets.groups[number], tuple(ids), *times), end


# Fields: kind, group, now, length of the outcome and number of ids.
_LAPSED: Final = Struct("<BQqII")


def _write_lapsed(c: Lapsed) -> bytes:
    head = _LAPSED.pack(c.KIND, c.target.number, c.now_ms, len(c.outcome), len(c.ids))
    return b"".join((head, pack_ids(c.ids), c.outcome))


def _write_as_lapsed(c: Skippable) -> bytes:
    """Encode a change as a Lapsed without entries."""
    text = encode_change(c)
    return _LAPSED.pack(Lapsed.KIND, c.target.number, 0, len(text), 0) + text


def _read_lapsed(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number, now_ms, length, count = _LAPSED.unpack_from(data, at)
    ids, at = unpack_ids(data, at + _LAPSED.size, count)
    outcome = data[at : at + length]
    group = targets.groups[number]
    if not ids and (skippable := decode_change(group, outcome)) is not None:
        return skippable, at + length
    return Lapsed(group, tuple(ids), now_ms, outcome), at + length


# Fields: kind, group, now, lengths of outcome and reason, and numbers of redelivery
# times and tallies.
_HANDED_BACK: Final = Struct("<BQqIIII")
_UNTIL: Final = Struct("<16sq")  # Fields: id, and its redelivery time in unix ms.


def _write_handed_back(c: HandedBack) -> bytes:
    lengths = len(c.outcome), len(c.reason), len(c.redeliver_at_ms), len(c.tallies)
    head = _HANDED_BACK.pack(c.KIND, c.target.number, c.now_ms, *lengths)
    times = [
        _UNTIL.pack(pack_id(id_), clamp_time(at))
        for id_, at in c.redeliver_at_ms.items()
    ]
    return b"".join((head, *times, *_pack_tallies(c.tallies), c.outcome, c.reason))


def _read_handed_back(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    fields = _HANDED_BACK.unpack_from(data, at)
    _, number, now_ms, outcome_len, reason_len, count, tally_count = fields
    at += _HANDED_BACK.size
    end = at + count * _UNTIL.size
    found = _UNTIL.iter_unpack(data[at:end])
    redeliver_at_ms = {unpack_id(id_): until_ms for id_, until_ms in found}
    tallies, at = _read_tallies(data, end, tally_count)
    texts, at = read_texts(data, at, (outcome_len, reason_len))
    group = targets.groups[number]
    return HandedBack(group, redeliver_at_ms, tallies, now_ms, *texts), at


# --- entries that are done, and dead letters


_FINISHED_KIND: Final = Finished.KIND


def write_finished(c: Finished) -> bytes:
    """Like write_ids(), but without its generic attribute lookups under mypyc."""
    return pack_listed(_FINISHED_KIND, c.target.number, c.ids)


def _read_finished(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    number, ids, end = read_ids(data, at)
    return Finished(targets.groups[number], ids), end


def _read_forced(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    number, ids, end = read_ids(data, at)
    return Forced(targets.groups[number], tuple(ids)), end


def _read_redriven(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    number, ids, end = read_ids(data, at)
    return Redriven(targets.groups[number], tuple(ids)), end


def _read_discarded(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    number, ids, end = read_ids(data, at)
    return Discarded(targets.groups[number], tuple(ids)), end


# Fields: kind, group, length of the outcome and number of letters.
_DIED: Final = Struct("<BQII")
# Fields: id, attempts, first delivered ms, dead ms, how often redriven, and the lengths
# of cause, reason and consumer. records.py writes letters too.
_LETTER: Final = Struct("<16sQqqQQQQ")


def encode_letter(letter: DeadLetter) -> bytes:
    texts = letter.cause, letter.reason, letter.consumer
    fixed = _LETTER.pack(
        pack_id(letter.id),
        clamp_count(letter.attempts),
        clamp_time(letter.first_delivered_ms),
        clamp_time(letter.dead_ms),
        letter.redriven,
        *map(len, texts),
    )
    return fixed + b"".join(texts)


def decode_letter(data: bytes, at: int) -> tuple[DeadLetter, int]:
    """Return the dead letter that starts at ``at``, and the end offset."""
    fields = _LETTER.unpack_from(data, at)
    id_, attempts, first_ms, dead_ms, redriven, *lengths = fields
    texts, end = read_texts(data, at + _LETTER.size, lengths)
    cause, reason, consumer = map(interned, texts)
    letter = DeadLetter(
        unpack_id(id_), attempts, cause, reason, consumer, first_ms, dead_ms, redriven
    )
    return letter, end


def _write_died(c: Died) -> bytes:
    head = _DIED.pack(c.KIND, c.target.number, len(c.outcome), len(c.letters))
    return b"".join((head, *map(encode_letter, c.letters), c.outcome))


def _read_died(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number, length, count = _DIED.unpack_from(data, at)
    at += _DIED.size
    letters = []
    for _ in range(count):
        letter, at = decode_letter(data, at)
        letters.append(letter)
    outcome = data[at : at + length]
    return Died(targets.groups[number], tuple(letters), outcome), at + length


GROUP_FORMATS: Formats = {
    GroupCreated: (_write_group_created, _read_group_created),
    GroupDestroyed: (write_target, _read_group_destroyed),
    GroupMoved: (_write_moved, _read_group_moved),
    Passed: (_write_moved, _read_passed),
    ReadAhead: (_write_read_ahead, _read_read_ahead),
    Taken: (_write_taken, _read_taken),
    Sought: (_write_sought, _read_sought),
    Configured: (_write_configured, _read_configured),
    ConsumerCreated: (_write_consumer_created, _read_consumer_created),
    ConsumerDeleted: (_write_consumer_deleted, _read_consumer_deleted),
    Delivered: (write_delivered, _read_delivered),
    Claimed: (_write_claimed, _read_claimed),
    Extended: (_write_extended, _read_extended),
    Charged: (_write_as_lapsed, _read_lapsed),
    Refunded: (_write_as_lapsed, _read_lapsed),
    WindowsShifted: (_write_as_lapsed, _read_lapsed),
    KeyRuleChanged: (_write_as_lapsed, _read_lapsed),
    Lapsed: (_write_lapsed, _read_lapsed),
    HandedBack: (_write_handed_back, _read_handed_back),
    Finished: (write_finished, _read_finished),
    Forced: (write_ids, _read_forced),
    Redriven: (write_ids, _read_redriven),
    Discarded: (write_ids, _read_discarded),
    Died: (_write_died, _read_died),
}

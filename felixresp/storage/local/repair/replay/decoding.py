"""Decode changes whose value, group or consumer may be lost."""

from __future__ import annotations

from collections.abc import Iterator
from struct import Struct

from felixresp.engine import changes as c
from felixresp.engine.collections.list_value import ListValue
from felixresp.engine.groups.consumers.handouts import Consumer
from felixresp.engine.groups.group import Group
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.stream import Stream
from felixresp.engine.strings.string_value import String
from felixresp.engine.value import Value
from felixresp.storage.formats.codec import FORMATS, decode_change
from felixresp.storage.formats.fields import Targets
from felixresp.storage.formats.group_codec import GROUP_FORMATS
from felixresp.storage.formats.key_codec import KEY_FORMATS

_CLASSES = {cls.KIND: cls for cls in FORMATS}
# Fields: kind, the target's number and, in some changes, a stream's or a consumer's.
_START = Struct("<BQQ")
_WITH_CONSUMER = (c.Delivered, c.Claimed, c.ConsumerDeleted)
_WITHOUT_VALUE = (c.Swapped, c.PopsCleared, c.ScriptStored, c.ScriptDropped)


class LenientDecoder:
    """Decodes changes. If a change's target is lost, it gets an empty stand-in that is
    in no keyspace."""

    def __init__(self, keyspace: Keyspace) -> None:
        self.targets = Targets(keyspace)
        self._ledger = keyspace.ledger
        self._no_stream = Stream(keyspace.ledger, 0, 0, b"")

    def changes(self, data: bytes) -> Iterator[c.Change]:
        """Yield a batch's changes, except those that create what exists already."""
        at, targets = 0, self.targets
        while at < len(data):
            start = data[at : at + _START.size].ljust(_START.size, b"\0")
            kind, number, other = _START.unpack(start)
            cls = _CLASSES.get(kind)
            value, group = targets.values.get(number), targets.groups.get(number)
            if cls is not None and cls not in _WITHOUT_VALUE:
                self._provide(cls, number, other)

            change, at = decode_change(targets, data, at)
            if cls in (c.Created, c.Restored) and value is not None:
                targets.learn(value)
            elif cls is c.GroupCreated and group is not None:
                targets.groups[number] = group
            else:
                yield change

    def _provide(self, cls: type[c.Change], number: int, other: int) -> None:
        """Add a stand-in for each thing that the change refers to and that is
        missing."""
        targets = self.targets
        self._ledger.know_number(number)

        if cls is c.GroupCreated:
            self._provide_value(Stream, other)
        elif cls in GROUP_FORMATS:
            if number not in targets.groups:
                targets.groups[number] = Group(self._no_stream, number, b"")
            if cls in _WITH_CONSUMER and (number, other) not in targets.consumers:
                targets.consumers[number, other] = Consumer(other, b"")
        elif cls in (c.Edited, c.UnconfirmedPop):
            # A list can hold the words of any type of collection.
            self._provide_value(ListValue, number)
        elif cls not in (c.Created, c.Restored):
            self._provide_value(String if cls in KEY_FORMATS else Stream, number)

    def _provide_value(self, cls: type[Value], number: int) -> None:
        value = self.targets.values.get(number)
        if value is None or not self._ledger.holds(value):
            self.targets.values[number] = cls(self._ledger, number, 0, b"")

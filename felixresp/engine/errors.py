"""The engine's exceptions. A verb raises them before it changes anything."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from felixresp.engine.evictable import Evictable
    from felixresp.engine.groups.group import Group
    from felixresp.engine.value import Value


class EngineError(Exception):
    """A verb was rejected; nothing has changed."""


class WrongType(EngineError):
    """The key holds another type of value."""


class WrongMode(EngineError):
    """The group's mode does not support the operation."""


class BadPayload(EngineError):
    """The bytes are not a valid DUMP payload."""


class TooLarge(EngineError):
    """The value exceeds the size limit of a payload."""


class IDTooSmall(EngineError):
    """The ID is equal or smaller than the stream's top item."""


class IDsExhausted(EngineError):
    """The stream holds the last possible ID."""


class BacklogFull(EngineError):
    """The stream has reached its MAX-BACKLOG."""


class BadDueTime(EngineError):
    """The due field is neither a time nor a delay."""


class DueWithID(EngineError):
    """A scheduled entry has an ID of its own."""


class NotResident(Exception):
    """The verb needs evicted nodes, chunks or groups: load them and call it again."""

    def __init__(
        self, value: Value, nodes: Sequence[Evictable], groups: Sequence[Group] = ()
    ) -> None:
        super().__init__(f"value {value.number}: {len(nodes)} nodes")
        self.value = value
        self.nodes = nodes
        self.groups = groups


class UnknownTag(ValueError):
    """Stored data names a kind, type or operation that this release does not have."""

    def __init__(self, tag: object, what: str) -> None:
        super().__init__(f"{what} {tag!r} is unknown to this felixresp")

"""The engine's exceptions. A verb raises them before it changes anything."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from felixresp.engine.groups.group import Group
    from felixresp.engine.streams.nodes import Node
    from felixresp.engine.streams.stream import Stream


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


class NotResident(Exception):
    """The verb needs evicted nodes or groups: load them and call it again."""

    def __init__(
        self, stream: Stream, nodes: Sequence[Node], groups: Sequence[Group] = ()
    ) -> None:
        super().__init__(f"stream {stream.number}: {len(nodes)} nodes")
        self.stream = stream
        self.nodes = nodes
        self.groups = groups

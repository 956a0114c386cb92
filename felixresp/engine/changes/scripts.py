"""Changes of stored scripts and function libraries."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar

if TYPE_CHECKING:
    from felixresp.engine.keys.keyspace import Keyspace
    from felixresp.engine.scripts import Script


# fmt: off
@dataclass(slots=True)
class ScriptStored:
    """A script or a library was added, replacing any of its name."""
    target: Keyspace
    script: Script
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 64
    event: ClassVar[bytes] = b""


@dataclass(slots=True)
class ScriptDropped:
    target: Keyspace
    origin: int
    name: bytes
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 65
    event: ClassVar[bytes] = b""
# fmt: on

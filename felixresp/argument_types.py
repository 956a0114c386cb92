"""argparse types and actions for the arguments that choose a server, a store, a queue
or a filter.

An unset shell variable gives an empty argument. Taken as no argument, it would widen
the selection or choose another server.
"""

from __future__ import annotations

import os
from argparse import Action, ArgumentError, ArgumentParser, ArgumentTypeError, Namespace
from typing import Final

_EMPTY = "it is empty; is a variable not set?"
# The action for a flag that chooses neither jobs nor a server, so that a user may
# override the value in an alias or a unit file.
LAST_WINS: Final = "store"


class StoreOnce(Action):
    """Stores a value, and refuses a different second one. argparse would silently drop
    the first, and so widen a selection or choose another server."""

    # The value cannot tell whether the flag was given, since it may equal the default.
    _stored_in: Namespace | None = None

    def __call__(
        self,
        _parser: ArgumentParser,
        namespace: Namespace,
        values: object,
        _option_string: str | None = None,
    ) -> None:
        if self._stored_in is namespace and values != getattr(namespace, self.dest):
            raise ArgumentError(self, "it takes one value, so give it only once")
        self._stored_in = namespace
        setattr(namespace, self.dest, values)


def non_blank(text: str) -> str:
    if not text.strip():
        raise ArgumentTypeError(_EMPTY)
    return text


def non_empty_bytes(text: str) -> bytes:
    """Return a name as the server stores it. A name may consist of spaces."""
    if not text:
        raise ArgumentTypeError(_EMPTY)
    return os.fsencode(text)

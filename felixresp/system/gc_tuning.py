"""Python's search for objects that only hold each other.

It stops everyone: to look at all objects takes a tenth of a second where a group has
200,000 claims. Nearly all of them stay, so what one search has left is not looked at by
the next ones. Streams and groups hold each other. When enough of them are gone, one
search looks at everything again.
"""

from __future__ import annotations

import gc
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final

# The youngest are looked at after so many new objects, and what these searches left
# after a few of them. That is a hundredth of a second's work. A turn makes fewer
# objects and frees them again, so a steady load starts no search.
_THRESHOLDS: Final = (5000, 3, 0)
_YOUNGEST: Final = 0
_ALL: Final = 2
_LITTER_MAX: Final = 300_000


@contextmanager
def gc_paused() -> Iterator[None]:
    """Who makes very many objects that stay need not have them looked at meanwhile."""
    searching = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if searching:
            gc.enable()


class GCTuner:
    """``garbage`` says about how many objects were let go so far that may still hold
    each other; it may begin anew."""

    def __init__(self, garbage: Callable[[], int]) -> None:
        self._garbage = garbage
        self._cleared = garbage()  # So many of them were gone at the last whole search.

    def start(self) -> None:
        """The data is loaded: what is there now stays."""
        gc.freeze()
        gc.set_threshold(*_THRESHOLDS)
        gc.callbacks.append(self._on_search)

    def stop(self) -> None:
        gc.callbacks.remove(self._on_search)
        gc.unfreeze()

    def _on_search(self, phase: str, info: Mapping[str, int]) -> None:
        if info["generation"] == _YOUNGEST:
            return
        garbage = self._garbage()
        if self._cleared <= garbage < self._cleared + _LITTER_MAX:
            if phase == "stop":
                gc.freeze()  # Python counts anew then, so no search of all comes.
        elif phase == "start":
            gc.unfreeze()
            if info["generation"] == _ALL:
                self._cleared = garbage

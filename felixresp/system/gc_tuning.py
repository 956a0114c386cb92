"""Keep garbage collection pauses short by freezing long-lived objects.

A collection stalls all clients: a full one takes 0.1 s when a group has 200,000 claims.
Nearly all objects survive, so survivors are frozen and later collections skip them.
Only a small process ever collects frozen objects (server/housekeeping/full_gc.py),
so whatever ends a long-lived object must break its reference cycles.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Final

# Generation 0 is collected after 5000 new objects, and generation 1 after a few of
# those collections, which takes about 10 ms. A turn allocates fewer objects and frees
# them again, so a steady load triggers no collection.
_THRESHOLDS: Final = (5000, 3, 0)
_YOUNGEST: Final = 0
_YOUNG_MAX: Final = 10_000


@contextmanager
def gc_paused() -> Iterator[None]:
    """Disable garbage collection while creating many long-lived objects."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def collect_if_overdue() -> None:
    """Collect garbage if many young objects have piled up without a collection.

    Python counts new objects minus freed ones. So work that frees old objects as fast
    as it keeps new ones, such as replacing jobs by their results, starts no collection,
    and the first one afterwards would have to look at them all.
    """
    if gc.isenabled() and len(gc.get_objects(_YOUNGEST)) > _YOUNG_MAX:
        gc.collect()  # Frozen objects are skipped, so this is short.


class GCTuner:
    """Freezes what survives a collection beyond the youngest generation."""

    def start(self) -> None:
        """Freeze the loaded data, and start tuning."""
        gc.freeze()
        gc.set_threshold(*_THRESHOLDS)
        gc.callbacks.append(self._on_collection)

    def stop(self) -> None:
        gc.callbacks.remove(self._on_collection)
        gc.unfreeze()

    def _on_collection(self, phase: str, info: Mapping[str, int]) -> None:
        if phase == "stop" and info["generation"] != _YOUNGEST:
            gc.freeze()  # Resets the counters, so no full collection follows.

"""Find lost reference cycles, which a server would never free once they are frozen."""

import gc
from collections import Counter
from contextlib import contextmanager

from felixresp.system.gc_tuning import gc_paused


@contextmanager
def no_cycles():
    """Fail if only the garbage collector can free something that the block has made."""
    gc.freeze()
    with gc_paused():
        yield
        gc.set_debug(gc.DEBUG_SAVEALL)
        gc.collect()
        gc.set_debug(0)
    lost = Counter(type(each).__name__ for each in gc.garbage)
    gc.garbage.clear()
    assert not lost, lost

"""Random tests repeat from run to run. FELIXRESP_SEED tries other inputs, and more."""

import os

SEED = int(os.environ.get("FELIXRESP_SEED", "0"))


def rounds(usual: int) -> int:
    """How many inputs a random test tries."""
    return 4 * usual if SEED else usual

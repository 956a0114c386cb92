"""Whether the core is compiled. This module is in compiled.txt, so it can
tell."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Final

COMPILED: Final = not __file__.endswith(".py")
NAME = "compiled core" if COMPILED else "plain Python"


def name_and_remedy() -> str:
    """NAME, plus how to get the compiled core if it is possible but not in use."""
    if COMPILED or sys.platform != "linux":
        return NAME
    if Path(__file__).parents[1].joinpath("setup.py").exists():  # This is a checkout.
        remedy = "pip install . and start felixresp"
    else:
        remedy = "install it again with a C compiler and without FELIX_CORE=python"
    return f"{NAME}; for the compiled core: {remedy}"

"""Whether the hot modules run compiled. setup.py says which they are; this is one."""

from __future__ import annotations

from pathlib import Path
from typing import Final

COMPILED: Final = not __file__.endswith(".py")
NAME = "compiled core" if COMPILED else "plain Python"


def name_and_remedy() -> str:
    """With what brings the compiled core, where it does not run."""
    if COMPILED:
        return NAME
    if Path(__file__).parents[1].joinpath("setup.py").exists():  # This is a checkout.
        way = "pip install . and start felixresp"
    else:
        way = "install it again with a C compiler and without FELIX_CORE=python"
    return f"{NAME}; for the compiled core: {way}"

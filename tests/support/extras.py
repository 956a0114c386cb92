"""The advice for a missing extra, which depends on how this Python was set up."""

from __future__ import annotations

import sys

from felixresp.system.extras import install_hint


def advice_for(extra: str) -> str:
    """Checked here, since a message would contain an empty or wrong advice too.
    tests/system/test_extras.py has the exact text for each kind of environment."""
    advice = install_hint(extra)
    for part in (sys.executable, "pip install ", f"[{extra}]"):
        assert part in advice
    return advice

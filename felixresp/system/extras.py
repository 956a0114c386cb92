"""What to tell a user who lacks an optional dependency."""


def install_hint(extra: str) -> str:
    """felixresp is not on PyPI, so an extra is installed from its source."""
    return f"pip install '.[{extra}]' in felixresp's checkout"

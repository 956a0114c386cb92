"""Variables that name a file with a secret, as Docker and Kubernetes mount one."""

from __future__ import annotations

from collections.abc import Mapping

from felixresp.client.errors import FatalError

PASSWORD_FILE = "FELIX_REQUIREPASS_FILE"
FILE_VARIABLES = PASSWORD_FILE, "FELIX_STORE_FILE"
_SECRET_LENGTH_MAX = 65_536


def secret_in(environment: Mapping[str, str], file_variable: str) -> tuple[str, str]:
    """Return the variable that gives the secret, with or without ``_FILE``, and the
    secret, which is empty if neither has a value. Raises FatalError."""
    variable = file_variable.removesuffix("_FILE")
    path, value = environment.get(file_variable), environment.get(variable, "")
    if path and value:
        msg = f"both {variable} and {file_variable} are set; unset one of them"
        raise FatalError(msg)
    return (file_variable, _read(file_variable, path)) if path else (variable, value)


def _read(variable: str, path: str) -> str:
    """Return the file's text without its last line end.

    No error shows the path, which may be the secret itself by mistake.
    """
    try:
        with open(
            path, encoding="utf-8-sig", errors="surrogateescape", newline=""
        ) as file:
            text = file.read(_SECRET_LENGTH_MAX + 1)
    except OSError as error:
        msg = f"{variable}: {error.strerror}; name a file that this user can read"
        raise FatalError(msg) from None

    secret = text.removesuffix("\n").removesuffix("\r")
    if not secret:
        msg = f"{variable}: its file is empty; write the secret into it"
        raise FatalError(msg)
    if len(text) > _SECRET_LENGTH_MAX or "\0" in secret:
        msg = (
            f"{variable}: its file is too large, or is not UTF-8; save only the secret"
        )
        raise FatalError(msg)
    return secret

"""Detect a password that is in the wrong place or ends in a newline.

Paths, addresses and unknown names appear in the log. So a value that may contain a
password is refused at startup, and such a name is left out of its error message.
"""

from __future__ import annotations

import re
from typing import Final

SECRET_SETTINGS: Final = (
    "masterauth",
    "primaryauth",
    "requirepass",
    "tls-client-key-file-pass",
    "tls-key-file-pass",
)
# A secret setting, or an ACL's >password, that a missing quote or line break has joined
# to the value before it.
_JOINED = re.compile(
    r"(requirepass|(master|primary)auth|key.file.pass)[\s=:]+\S|\s>\S", re.IGNORECASE
)
# A search must not read the rest of the text again from each start. So "(?!...)" ends
# an attempt where the next one begins, here and below.
_ASSIGNED = re.compile(r"(pas+(w((?!pas+w)\w)*)?|pwd)\s*=", re.IGNORECASE)
_CREDENTIALS = re.compile(r"(^|:/+)[^/:]*:[^/]*@|://((?!://).)*@", re.DOTALL)
_PASSWORD_BEFORE_HOST = re.compile(r"://[^/:@]*:[^/]*@")
_NAME = re.compile(r"(?!.*(requirepass|file.pass).)[a-z][\w-]{0,63}", re.I | re.ASCII)
_URL = re.compile(r"[^:]*://([^/?#]*)([^?#]*)\??([^#]*)(.*)", re.DOTALL)
_HOST = re.compile(r"(\[[^]]*\]|[^:@]*)(:([0-9]{0,5}))?")
_WRONG_SEPARATOR = re.compile(r"[; ]|%3a", re.IGNORECASE)
_PORT_MAX = 65535
_NEWLINE_IN_URL = re.compile(
    r"://[^/?#:]*:[^/?#]*([\r\n]|%0[ad])@"
    r"|[?&]password=((?!\?password=)[^&])*([\r\n]|%0[ad])(&|\Z)",
    re.IGNORECASE,
)


def may_hold_password(text: str) -> bool:
    return any(found.search(text) for found in (_JOINED, _ASSIGNED, _CREDENTIALS))


def url_has_password(url: str) -> bool:
    return any(found.search(url) for found in (_PASSWORD_BEFORE_HOST, _ASSIGNED))


def ends_in_newline(password: str) -> bool:
    """Whether the password ends in a newline, as when ``echo`` or an editor wrote
    it."""
    return password.endswith(("\n", "\r"))


def url_password_ends_in_newline(url: str) -> bool:
    """Whether the URL's password ends in a newline. This searches the raw text, because
    parsing a URL drops unescaped newlines."""
    return _NEWLINE_IN_URL.search(url) is not None


def newline_warning(source: str) -> str:
    return (
        f"the password in {source} ends in a newline; if that is a mistake, write the"
        " secret with printf %s, not with echo"
    )


def is_plain_name(name: str) -> bool:
    """Whether ``name`` looks like a setting's name, with no value attached."""
    return _NAME.fullmatch(name) is not None


def has_misplaced_password(url: str) -> bool:
    """Whether a part of the password may be read as a host, a port, a database or an
    option, all of which PostgreSQL's errors quote."""
    parts = _URL.fullmatch(url)
    if parts is None:
        return False

    authority, path, query, fragment = parts.groups()
    credentials, _, hosts = authority.rpartition("@")
    options = [option.partition("=") for option in query.split("&")]
    names = [name for name, _, _ in options]
    values = [value for name, _, value in options if not name.endswith("password")]
    user = credentials.partition(":")[0]

    # The parts that an error of PostgreSQL may show.
    quoted = user, hosts, path, *names, *values
    return (
        "@" in "".join((credentials, *names, fragment))
        or ("@" in path and ":" in hosts + path.rpartition("@")[0])
        or ":" in "".join(names)
        or _WRONG_SEPARATOR.search(user + hosts) is not None
        or not all(map(_is_host, hosts.split(",")))
        or any(_JOINED.search(part) or _ASSIGNED.search(part) for part in quoted)
    )


def _is_host(host: str) -> bool:
    found = _HOST.fullmatch(host)
    return found is not None and int(found[3] or 0) <= _PORT_MAX

"""Where the pages are: which names they answer to, and what lies in front of them."""

from __future__ import annotations

from dataclasses import dataclass
from ipaddress import ip_address
from urllib.parse import urlsplit

_HERE = "localhost"


@dataclass(frozen=True, slots=True)
class Address:
    """Without ``host`` no proxy is in front, and people name this machine by its IP
    address or as localhost."""

    host: str = ""
    root: str = ""  # The path that all pages lie below, without a slash at its end.
    is_secure: bool = False

    @classmethod
    def read(cls, url: str) -> Address:
        """Of the pages, as people type it. Raises ValueError."""
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.netloc or parts.username:
            msg = "--url is not like https://HOST/PATH"
            raise ValueError(msg)
        root = parts.path.rstrip("/")
        return cls(parts.netloc.lower(), root, parts.scheme == "https")

    def is_ours(self, host: str) -> bool:
        """A page of somebody else can give a name of its own to this machine's address,
        and would then read ours. It cannot do that with an address."""
        if host and host.lower() == self.host:
            return True
        name = _name(host)
        return name == _HERE or _is_ip(name)

    def is_from_here(self, origin: str, host: str) -> bool:
        """Whether a form was on a page of ours. Old browsers do not tell."""
        try:
            source = urlsplit(origin).netloc.lower()
        except ValueError:
            return False
        return not origin or (source != "" and source in (host.lower(), self.host))


def _name(host: str) -> str:
    """Without the port."""
    try:
        return urlsplit(f"//{host}").hostname or ""
    except ValueError:
        return ""


def _is_ip(name: str) -> bool:
    try:
        ip_address(name)
    except ValueError:
        return False
    return True

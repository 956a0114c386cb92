"""Where the pages are: which names they answer to, and what lies in front of them."""

from __future__ import annotations

from dataclasses import dataclass
from ipaddress import ip_address
from urllib.parse import urlsplit

_HERE = "localhost"


@dataclass(frozen=True, slots=True)
class PublicURL:
    """Without ``host`` no proxy is in front, and people name this machine by its IP
    address or as localhost."""

    host: str = ""
    root: str = ""  # The path that all pages lie below, without a slash at its end.
    is_secure: bool = False

    @classmethod
    def read(cls, url: str) -> PublicURL:
        """Of the pages, as people type it. Raises ValueError."""
        msg = "--public-url must have the form https://HOST/PATH"
        try:
            parts = urlsplit(url)
            # With a slash in it, a password looks like a port and a path.
            has_password = "@" in (parts.netloc if parts.port is None else url)
        except ValueError:  # Its text quotes the URL.
            raise ValueError(msg) from None
        if parts.scheme not in ("http", "https") or not parts.netloc or has_password:
            raise ValueError(msg)
        root = parts.path.rstrip("/")
        is_secure = parts.scheme == "https"
        return cls(_normal(parts.netloc, is_secure=is_secure), root, is_secure)

    def is_ours(self, host: str) -> bool:
        """A page of somebody else can give a name of its own to this machine's address,
        and would then read ours. It cannot do that with an address."""
        if self.host and _normal(host, is_secure=self.is_secure) == self.host:
            return True
        name = _name(host)
        return name == _HERE or _is_ip(name)

    def is_from_here(self, origin: str, host: str) -> bool:
        """Whether a form was on a page of ours. Old browsers do not tell."""
        try:
            parts = urlsplit(origin)
        except ValueError:
            return False
        is_secure = parts.scheme == "https"
        source = _normal(parts.netloc, is_secure=is_secure)
        ours = _normal(host, is_secure=is_secure), self.host
        return not origin or (source != "" and source in ours)


def _normal(host: str, *, is_secure: bool) -> str:
    """In lower case and without the scheme's default port, which some clients send and
    others leave out."""
    return host.lower().removesuffix(":443" if is_secure else ":80")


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

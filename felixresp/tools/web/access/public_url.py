"""The dashboard's public URL, and the Host and Origin checks that depend on it."""

from __future__ import annotations

from dataclasses import dataclass
from ipaddress import ip_address
from urllib.parse import urlsplit

_LOCALHOST = "localhost"


@dataclass(frozen=True, slots=True)
class PublicURL:
    """Without ``host`` there is no reverse proxy, and browsers use an IP address or
    localhost."""

    host: str = ""
    root: str = ""  # Path prefix of all pages, without a trailing slash.
    is_secure: bool = False

    @classmethod
    def read(cls, url: str) -> PublicURL:
        """Parse --public-url. Raises ValueError."""
        msg = "--public-url must have the form https://HOST/PATH"
        try:
            parts = urlsplit(url)
            # With a slash in it, a password looks like a port and a path.
            has_password = "@" in (parts.netloc if parts.port is None else url)
        except ValueError:  # Its message would quote the URL.
            raise ValueError(msg) from None

        if parts.scheme not in ("http", "https") or not parts.netloc or has_password:
            raise ValueError(msg)

        root = parts.path.rstrip("/")
        is_secure = parts.scheme == "https"
        return cls(_normalize(parts.netloc, is_secure=is_secure), root, is_secure)

    def is_ours(self, host: str) -> bool:
        """Whether to accept this Host header. Unknown names are refused to prevent DNS
        rebinding, which cannot use an IP address."""
        if self.host and _normalize(host, is_secure=self.is_secure) == self.host:
            return True
        name = _name(host)
        return name == _LOCALHOST or _is_ip(name)

    def is_from_here(self, origin: str, host: str) -> bool:
        """Whether a POST is same-origin. Old browsers send no Origin, and pass."""
        try:
            parts = urlsplit(origin)
        except ValueError:
            return False
        is_secure = parts.scheme == "https"
        source = _normalize(parts.netloc, is_secure=is_secure)
        ours = _normalize(host, is_secure=is_secure), self.host
        return not origin or (source != "" and source in ours)


def _normalize(host: str, *, is_secure: bool) -> str:
    """Lowercase the host and drop the default port, which only some clients send."""
    return host.lower().removesuffix(":443" if is_secure else ":80")


def _name(host: str) -> str:
    """Return the host name without the port."""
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

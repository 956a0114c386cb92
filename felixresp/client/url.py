"""Parse a server URL the way redis-py does, for all tools.

Options that tune an application's client, such as ``decode_responses``, are
ignored. No error quotes the URL: in a mistyped one, any part may be the password.
"""

from __future__ import annotations

import os
import re
import ssl
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import reduce
from operator import or_
from urllib.parse import SplitResult, parse_qsl, quote, unquote, urlencode, urlsplit

FORMS = "redis://HOST:PORT, rediss://HOST:PORT or unix://PATH"
_PORT = 6379
_HOST = re.compile(r"([\w%-]{1,63}(\.|$))+|[0-9a-f.]*:[0-9a-f:.]+(%[\w.-]+)?")
_DATABASE = re.compile(r"[0-9]{0,9}")
# A password that slipped into the path of a socket.
_PASSWORD_IN_PATH = re.compile(r":[^:]*@|@/|password=", re.IGNORECASE)
_MAY_HAVE_AT = "username", "password", "client_name", "ssl_"
_FALSE = "0", "f", "false", "n", "no"
_VERIFY = {"none": ssl.CERT_NONE, "optional": ssl.CERT_OPTIONAL}
_REDIS_CLI_FLAGS = {
    "ssl_ca_certs": "--cacert",
    "ssl_ca_path": "--cacertdir",
    "ssl_certfile": "--cert",
    "ssl_keyfile": "--key",
}
_MISTAKE = "the URL has a mistake:"
_ESCAPE = (
    "write redis://USER:PASSWORD@HOST:PORT/DATABASE, and in a password %2F for /,"
    " %3F for ?, %23 for #, %5B for [ and %5D for ]"
)


class BadUrl(ValueError):
    """The message names the mistake and never contains the password."""


@dataclass(frozen=True, slots=True)
class ServerUrl:
    name: str  # For messages: without user, password and options.
    scheme: str
    host: str
    port: int
    path: str  # The Unix socket's path.
    database: int
    user: str = field(repr=False)
    password: str = field(repr=False)
    options: Mapping[str, str] = field(repr=False)
    names_database: bool = False  # Otherwise the database is 0 by default.

    @classmethod
    def parse(cls, url: str) -> ServerUrl:
        """Parse a redis://, rediss:// or unix:// URL. Raises BadUrl."""
        parts = _split(url.strip())
        # If an option repeats, its first value wins.
        options = dict(reversed(parse_qsl(parts.query)))

        is_socket = parts.scheme == "unix"
        in_path = "" if is_socket else unquote(parts.path).strip("/")
        database = options.get("db", in_path)
        if not (_DATABASE.fullmatch(in_path) and _DATABASE.fullmatch(database)):
            msg = f"{_MISTAKE} the database is not a number; {_ESCAPE}"
            raise BadUrl(msg)

        address = parts.netloc.rpartition("@")[2]
        query = f"db={int(database)}" if int(database or 0) != int(in_path or 0) else ""
        return cls(
            name=parts._replace(netloc=address, query=query, fragment="").geturl(),
            scheme=parts.scheme,
            host=unquote(parts.hostname or options.get("host", "localhost")),
            port=_port(parts, options),
            path=unquote(parts.path) if is_socket else "",
            database=int(database or 0),
            user=_unescaped(parts.username) or options.get("username", ""),
            password=_unescaped(parts.password) or options.get("password", ""),
            options=options,
            names_database=bool(database),
        )

    def without_password(self) -> str:
        """Return a URL for the same server, database and user that may be shown."""
        user = f"{quote(os.fsencode(self.user), safe='')}@" if self.user else ""
        if self.scheme == "unix":
            query = f"?db={self.database}" if self.database else ""
            return f"unix://{user}{quote(self.path)}{query}"

        host = quote(self.host, safe=":")
        address = f"[{host}]:{self.port}" if ":" in host else f"{host}:{self.port}"
        path = f"/{self.database}" if self.database else ""

        tls = sorted(
            (name, value)
            for name, value in self.options.items()
            if name.startswith("ssl_") and "pass" not in name.lower()
        )
        query = f"?{urlencode(tls, safe='/')}" if tls else ""
        return f"{self.scheme}://{user}{address}{path}{query}"

    def redis_cli(self, *, as_same_user: bool = True) -> list[str]:
        """Return the call of redis-cli for this server. It prompts for a password."""
        words = ["redis-cli"]
        if self.scheme == "unix":
            words += ["-s", self.path]
        else:
            words += ["-h", self.host, "-p", str(self.port)]
        if self.database:
            words += ["-n", str(self.database)]

        if self.scheme == "rediss":
            words.append("--tls")
            for option, flag in _REDIS_CLI_FLAGS.items():
                if option in self.options:
                    words += [flag, self.options[option]]
            if self.options.get("ssl_cert_reqs") == "none":
                words.append("--insecure")

        if self.user and as_same_user:
            words += ["--user", self.user]
        if self.user or self.password:
            words.append("--askpass")
        return words

    def tls_context(self) -> ssl.SSLContext:
        """Build the TLS context from the ``ssl_*`` options. Raises BadUrl."""
        for option in ("ssl_validate_ocsp", "ssl_validate_ocsp_stapled"):
            if self.options.get(option, "no").lower() not in _FALSE:
                msg = f"OCSP is not supported: take {option} out of the URL"
                raise BadUrl(msg)

        context = ssl.create_default_context()
        # Python's default rejects CA certificates that redis-cli accepts.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT

        for option in self.options:
            try:
                _set_tls_option(context, option, self.options)
            except (OSError, ValueError, KeyError, TypeError, OverflowError) as error:
                reason = getattr(error, "strerror", None) or "its value is not valid"
                msg = f"cannot use the option {option}: {reason}"
                raise BadUrl(msg) from None
        return context


def own_url(environment: Mapping[str, str]) -> str:
    """Return the local server's URL, as the FELIX_ variables configure it."""

    def setting(name: str, default: str = "") -> str:
        return environment.get(f"FELIX_{name}", default).strip()

    host = (setting("BIND").split() or ["*"])[0].removeprefix("-")
    if host in ("*", "0.0.0.0"):
        host = "127.0.0.1"
    elif ":" in host:
        host = "[::1]" if host in ("::", "::*") else f"[{host}]"

    port = setting("PORT")
    if port == "0" and (path := setting("UNIXSOCKET")):
        return f"unix://{quote(os.path.abspath(path))}"
    if port == "0" and setting("TLS_PORT", "0") not in ("", "0"):
        # The certificate is for the name that clients use, not for this address.
        options = {"ssl_cert_reqs": "none"}
        if setting("TLS_AUTH_CLIENTS", "yes").lower() == "yes":
            options["ssl_certfile"] = setting("TLS_CERT_FILE")
            options["ssl_keyfile"] = setting("TLS_KEY_FILE")
            options["ssl_password"] = environment.get("FELIX_TLS_KEY_FILE_PASS", "")
        return f"rediss://{host}:{setting('TLS_PORT')}?{urlencode(options)}"
    return f"redis://{host}:{port if port.isdigit() else _PORT}"


def _split(url: str) -> SplitResult:
    """Split a URL, refusing it if the password may be in a part that messages show."""
    try:
        parts = urlsplit(url)
    except ValueError:
        msg = f"{_MISTAKE} a bracket or other sign is out of place; {_ESCAPE}"
        raise BadUrl(msg) from None
    if parts.scheme not in ("redis", "rediss", "unix"):
        msg = f"the URL must be {FORMS}"
        raise BadUrl(msg)

    pairs = (pair.partition("=") for pair in parts.query.split("&"))
    query_parts = [
        key if key.startswith(_MAY_HAVE_AT) else key + value for key, _, value in pairs
    ]
    if parts.scheme == "unix":
        is_misplaced = _PASSWORD_IN_PATH.search(parts.path) is not None
    else:
        is_misplaced = "@" in parts.path
    if is_misplaced or "@" in "".join((*query_parts, parts.fragment)):
        msg = f"{_MISTAKE} the password is out of place; {_ESCAPE}"
        raise BadUrl(msg)

    if not _HOST.fullmatch(parts.hostname or "localhost"):
        msg = f"{_MISTAKE} the host is neither a name nor an address; {_ESCAPE}"
        raise BadUrl(msg)
    return parts


def _port(parts: SplitResult, options: Mapping[str, str]) -> int:
    try:
        port = parts.port or int(options.get("port", _PORT))
    except ValueError:
        port = 0
    if not 0 < port < 2**16:
        msg = f"{_MISTAKE} the port is not a number from 1 to 65535; {_ESCAPE}"
        raise BadUrl(msg)
    return port


def _unescaped(text: str | None) -> str:
    return unquote(text or "", errors="surrogateescape")


def _set_tls_option(
    context: ssl.SSLContext, option: str, options: Mapping[str, str]
) -> None:
    value = options[option]
    match option:
        case "ssl_ca_certs":
            context.load_verify_locations(cafile=value)
        case "ssl_ca_path":
            context.load_verify_locations(capath=value)
        case "ssl_ca_data":
            context.load_verify_locations(cadata=value)
        case "ssl_certfile":
            key = options.get("ssl_keyfile")
            password = options.get("ssl_password", "")
            context.load_cert_chain(value, key, password)
        case "ssl_check_hostname" if value.lower() in _FALSE:
            context.check_hostname = False
        case "ssl_cert_reqs":
            mode = _VERIFY.get(value.lower().removeprefix("cert_"), ssl.CERT_REQUIRED)
            if mode == ssl.CERT_NONE:
                context.check_hostname = False
            context.verify_mode = mode
        case "ssl_min_version":
            context.minimum_version = ssl.TLSVersion(int(value))
        case "ssl_ciphers":
            context.set_ciphers(value)
        case "ssl_include_verify_flags":
            context.verify_flags |= verify_flags(value)
        case "ssl_exclude_verify_flags":
            context.verify_flags &= ~verify_flags(value)
        case _:
            pass


def verify_flags(flags: str | Iterable[ssl.VerifyFlags] | None) -> ssl.VerifyFlags:
    """Combine the flags of an option: a list, or their names as a URL has them."""
    if isinstance(flags, str):
        flags = [ssl.VerifyFlags[name] for name in re.findall(r"\w+", flags)]
    return reduce(or_, flags or (), ssl.VERIFY_DEFAULT)

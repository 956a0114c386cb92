"""Turn a libpq URL, its service file and the environment into what asyncpg takes."""

from __future__ import annotations

import configparser
import getpass
import os
import re
import ssl
from collections.abc import Iterator, Mapping
from itertools import cycle
from pathlib import Path
from typing import Final
from urllib.parse import parse_qsl, unquote, urlencode, urlsplit

from felixresp.storage.postgresql.connection import password_file
from felixresp.storage.postgresql.connection.keywords import HONOURED, IGNORED, LACKING
from felixresp.storage.postgresql.connection.password_file import Password

_CONNECT_MAX_S: Final = 5
_NOT_FOR_ASYNCPG: Final = {*IGNORED, *LACKING, "connect_timeout", "service"}
_SECURITY: Final = {name: row.variable for name, row in LACKING.items() if row.variable}
_FROM_SERVICE: Final = {*HONOURED, *_SECURITY, "database"} - {"options"}
_DATABASE: Final = ("dbname", "database")
_REMOVE: Final = "remove it"
_TLS_FILES: Final = {
    "sslrootcert": "root.crt",
    "sslcrl": "root.crl",
    "sslcert": "postgresql.crt",
    "sslkey": "postgresql.key",
}
_HOST = re.compile(r"(?:\[(.*)\]|(/.*|[^:]*)):?(.*)", re.DOTALL)


class BadOption(ValueError):
    """An option is wrong. The text says what to change, and has no password."""


class Url:
    """A parsed URL with its options. It is made anew for each connection, so that the
    files that it names can be replaced. Any method may raise ValueError."""

    def __init__(self, text: str) -> None:
        self._parts = urlsplit(text)
        query = dict(parse_qsl(self._parts.query.strip("&"), strict_parsing=True))
        _refuse_lacking(query, "the URL")
        self._query = query
        self._service = _read_service(query["service"]) if "service" in query else {}
        service = {n: v for n, v in (self._service or {}).items() if n in _FROM_SERVICE}
        _refuse_lacking(service, "the service file")
        self._options = service | query
        for name, variable in _SECURITY.items():
            if name not in self._options and (value := os.environ.get(variable)):
                _refuse_lacking({name: value}, variable)

    @property
    def dsn(self) -> str:
        scheme, authority, path, *_ = self._parts
        kept = {n: v for n, v in self._options.items() if n not in _NOT_FOR_ASYNCPG}
        return f"{scheme}://{authority}{path}?{urlencode(kept)}"

    @property
    def connect_max_s(self) -> int:
        """The timeout for connecting. To libpq 0 means for ever; here it means the
        default, as every wait has a deadline."""
        try:
            seconds = int(self._get("connect_timeout") or 0)
        except ValueError:
            msg = "connect_timeout takes whole seconds"
            raise BadOption(msg) from None
        return seconds if seconds > 0 else _CONNECT_MAX_S

    @property
    def database(self) -> str:
        """The database in use. To asyncpg a path of only / is an empty name, for which
        PostgreSQL takes the user's name."""
        if self._parts.path:
            return unquote(self._parts.path[1:]) or self._user
        name = self._options.get("dbname") or self._options.get("database")
        return name or self._get("dbname") or self._user

    def ignored(self) -> Iterator[tuple[str, str]]:
        """Yield each ignored option that may lead psql to another database, with its
        remedy. Honouring them would hide the stores that earlier releases created."""
        query, service = self._query, self._service or {}
        if self._service is None:
            yield f"its service, which is not in {_service_file()}", _REMOVE
        if "service" not in query and os.environ.get("PGSERVICE"):
            yield "PGSERVICE", "unset it"
        if "hostaddr" in service:
            yield "hostaddr in the service file", _REMOVE
        elif os.environ.get("PGHOSTADDR"):
            yield "PGHOSTADDR", "unset it"

        yield from self._overridden()

    def _overridden(self) -> Iterator[tuple[str, str]]:
        """Yield each option that differs from the value in use, with its remedy."""
        parts, query, service = self._parts, self._query, self._service or {}
        used = dict.fromkeys(_DATABASE, self.database)
        if parts.username:
            used["user"] = self._user
        if hosts := parts.netloc.rpartition("@")[2]:
            names, ports = zip(*self._hosts(), strict=True)
            used["host"] = ",".join(names)
            used["port"] = ",".join(ports)
            lacks_port = "port" not in query and not re.search(r":\d+(,|$)", hosts)
            if lacks_port and _differs(service.get("port"), used["port"]):
                yield "port in the service file", "write the port in use after the host"

        for name, value in used.items():
            if _differs(query.get(name), value):
                yield f"{name} after the URL's ?", _REMOVE

        if not (parts.path[1:] or query.keys() & _DATABASE):
            name = service.get("dbname") or service.get("database", "")
            if _differs(name or self._get("dbname"), self.database):
                source = "dbname in the service file" if name else "PGDATABASE"
                yield source, "write the database in use after the URL's /"

    def password(self) -> Password:
        if text := unquote(self._parts.password or "") or self._options.get("password"):
            place = (
                "or its service file" if "service" in self._options else "of the store"
            )
            return Password(text, f"the password is from the URL {place}")
        if text := self._get("password"):
            return Password(text, "the password is from PGPASSWORD")
        path = Path(self._get("passfile") or _in_home(".pgpass"))
        return password_file.look_up(path, self._logins())

    def system_tls(self) -> ssl.SSLContext | None:
        """The context for sslrootcert=system, which asyncpg would take for a file
        name."""
        mode = self._get("sslmode") or "verify-full"
        is_system = self._get("sslrootcert") == "system"
        if not is_system or mode in ("disable", "allow", "prefer"):
            return None
        if mode != "verify-full":  # Anybody can get a certificate for some other name.
            msg = "sslrootcert=system needs sslmode=verify-full"
            raise BadOption(msg)

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_default_certs()
        context.set_alpn_protocols(["postgresql"])
        if revoked := self._tls_file("sslcrl"):
            context.load_verify_locations(revoked)
            context.verify_flags |= ssl.VERIFY_CRL_CHECK_CHAIN
        if certificate := self._tls_file("sslcert"):
            key = self._tls_file("sslkey")
            context.load_cert_chain(certificate, key, self._get("sslpassword"))

        if oldest := self._tls_version("ssl_min_protocol_version"):
            context.minimum_version = oldest
        if newest := self._tls_version("ssl_max_protocol_version"):
            context.maximum_version = newest
        return context

    def check_tls_files(self) -> None:
        """Raise BadOption for a TLS file that cannot be read. OpenSSL's own errors do
        not name the file."""
        for name in _TLS_FILES:
            path = self._get(name)
            if path not in ("", "system") and not os.access(path, os.R_OK):
                msg = f"{name} names {path}, which is missing or not readable"
                raise BadOption(msg)

    def _get(self, name: str) -> str:
        return self._options.get(name) or os.environ.get(HONOURED[name], "")

    @property
    def _user(self) -> str:
        name = unquote(self._parts.username or "")
        return name or self._get("user") or getpass.getuser()

    def _logins(self) -> Iterator[tuple[str, str, str, str]]:
        """Each host with its port, database and user, as asyncpg chooses them."""
        parts, user = self._parts, self._user
        database = unquote(parts.path[1:]) or self._options.get("database")
        database = database or self._get("dbname") or user
        for host, port in self._hosts():
            if not host or host.startswith("/"):
                yield "localhost", port, database, user
            yield host, port, database, user

    def _hosts(self) -> Iterator[tuple[str, str]]:
        hosts = self._parts.netloc.rpartition("@")[2]
        ports = os.environ.get("PGPORT", "") if hosts else self._get("port")
        for each, default_port in zip(
            (hosts or self._get("host")).split(","), cycle(ports.split(","))
        ):
            if found := _HOST.fullmatch(each):
                host = unquote(found[1] or found[2] or "")
                yield host, found[3] or default_port or "5432"

    def _tls_file(self, name: str) -> str | None:
        default = _in_home(f".postgresql/{_TLS_FILES[name]}")
        return self._get(name) or (default if os.access(default, os.F_OK) else None)

    def _tls_version(self, name: str) -> ssl.TLSVersion | None:
        text = self._get(name).replace(".", "_")
        if text and text not in ssl.TLSVersion.__members__:
            msg = f"{name} takes TLSv1.2 or TLSv1.3"
            raise BadOption(msg)
        return ssl.TLSVersion[text] if text else None


def _refuse_lacking(options: Mapping[str, str], source: str) -> None:
    for name, value in options.items():
        if (row := LACKING.get(name)) and value.lower() not in row.harmless:
            msg = f"{source} sets {name}, which is not supported; {row.remedy}"
            raise BadOption(msg)


def _differs(given: str | None, used: str) -> bool:
    """Whether an option is given and differs from the value in use. Either may be a
    list, in which one port can stand for those of all hosts."""
    return set((given or used).split(",")) != set(used.split(","))


def _service_file() -> str:
    return os.environ.get("PGSERVICEFILE") or _in_home(".pg_service.conf")


def _read_service(service: str) -> dict[str, str] | None:
    path = _service_file()
    services = configparser.ConfigParser(interpolation=None)
    try:
        services.read(path, encoding="utf-8-sig")
    except configparser.Error:  # The error's text may quote a password.
        msg = f"{path} must have each [SERVICE] once, and each NAME=VALUE once below it"
        raise BadOption(msg) from None

    if not services.has_section(service):
        return None
    options = services.items(service)
    # A file that was written for asyncpg has each % doubled.
    return {name: value.replace("%%", "%") for name, value in options if value}


def _in_home(name: str) -> str:
    return os.path.expanduser(f"~/{name}")

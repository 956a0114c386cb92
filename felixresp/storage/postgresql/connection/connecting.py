"""Where PostgreSQL is, how to connect, and which of its settings durability needs.

Nothing else imports asyncpg.
"""

from __future__ import annotations

import asyncio
import logging
import re
import socket
import ssl
from collections.abc import Collection, Mapping
from functools import cache
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import parse_qs, unquote, urlsplit

import asyncpg

from felixresp.redaction import may_hold_password
from felixresp.storage.base import StoreError
from felixresp.storage.postgresql.connection.backoff import Backoff
from felixresp.storage.postgresql.connection.cycles import without_cycles
from felixresp.storage.postgresql.connection.password_file import Password
from felixresp.storage.postgresql.connection.resolver import Attempts
from felixresp.storage.postgresql.connection.url import BadOption, Url
from felixresp.system.base_loop import drop_tracebacks
from felixresp.system.out_of_memory import describe_error

if TYPE_CHECKING:
    from felixresp.storage.postgresql.connection.link import Link

_LOG = logging.getLogger(__name__)
# Whatever a failing connection or a failing PostgreSQL raises.
PG_ERRORS: Final = (
    OSError,
    TimeoutError,
    asyncpg.PostgresError,
    asyncpg.InterfaceError,
    asyncpg.InternalClientError,
)
# At the first start these mean a wrong URL or missing permissions: no retry helps.
MISCONFIGURED: Final = (
    ConnectionRefusedError,
    FileNotFoundError,
    socket.gaierror,
    ssl.SSLCertVerificationError,
    asyncpg.InvalidAuthorizationSpecificationError,
    asyncpg.InvalidCatalogNameError,
    asyncpg.InsufficientPrivilegeError,
)
# Another server has created the same schema or table at the same time.
ALREADY_CREATED: Final = (
    asyncpg.UniqueViolationError,
    asyncpg.DuplicateSchemaError,
    asyncpg.DuplicateTableError,
)
Denied: Final = asyncpg.InsufficientPrivilegeError
DiskFull: Final = asyncpg.DiskFullError
TooLarge: Final = asyncpg.ProgramLimitExceededError
IDLE_TRANSACTION_S: Final = 10
# Sent with each connection, so that no default of the database or the role applies.
_SESSION = {
    "default_transaction_isolation": "read committed",
    "client_min_messages": "warning",  # A cancelled wait for a standby is a warning.
    "statement_timeout": "0",  # Link has its own deadlines.
    "lock_timeout": "0",
    "idle_session_timeout": "0",
    # These end the backend of a server that froze, or whose machine is gone.
    "idle_in_transaction_session_timeout": f"{IDLE_TRANSACTION_S}s",
    "client_connection_check_interval": "5s",
    "tcp_keepalives_idle": "10",
    "tcp_keepalives_interval": "5",
    "tcp_keepalives_count": "3",
    "tcp_user_timeout": "30s",
    # A cached plan lasts until the next vacuum or analyze. One that was made for an
    # empty table, or without statistics, would read or sort all rows in each statement.
    # So only index scans are allowed.
    "enable_seqscan": "off",
    "enable_bitmapscan": "off",
    # With enable_seqscan off, a scan that cannot be avoided gets a huge cost estimate,
    # which would trigger JIT compilation.
    "jit": "off",
}
_VERSION_MIN = 15
_SYNCHRONOUS_COMMIT = "synchronous_commit"
_STANDBYS = "synchronous_standby_names"
_CRASH = "a crash of its machine can damage everything"
# By setting: the value that can lose acknowledged writes, why, and the remedy.
_UNSAFE = {
    "fsync": ("off", f"has fsync off: {_CRASH}", "turn it on"),
    "full_page_writes": ("off", f"has full_page_writes off: {_CRASH}", "turn it on"),
    _STANDBYS: (
        "",
        "has no synchronous standby: what is answered can go with its disk",
        f"set {_STANDBYS}",
    ),
}
_PROXY = "proxy"
_POOLER = (
    "it is a connection pooler or a proxy. If it gives each connection a session of its"
    " own, {allow}. In transaction mode it can lose acknowledged jobs: give the address"
    " of the server behind it"
)
# The longest pause between attempts to connect. After an outage the primary must
# reconnect before a standby has waited out its lease, or there would be a failover.
_PAUSE_MAX_S = 0.5
_LOGIN_PAUSE_MAX_S = 2.0  # Providers block clients with many failed logins.
# Each host gets one attempt to connect. This many more are allowed if a name has
# further addresses, or its lookup was slow.
_EXTRA_TRIES_MAX = 30
_SETTINGS = "select name, current_setting(name) from unnest($1::text[]) as name"
# Extracts host, port and database from a URL. It does not match if a part of the
# password could be among them.
_PLACE = re.compile(r"[^:]+://(?:[^@/?#]*@)?([^@?#]*)(?:\?.*)?")
# Splits a URL around its list of hosts.
_HOSTS = re.compile(r"([^:]+://(?:[^@/?#]*@)?)([^@/?#]*)(.*)", re.DOTALL)
_ESCAPES = "in a password, write @ as %40, / as %2F, : as %3A and % as %25"
_COUNT = re.compile(r"\s*(?:(?:any|first)\s+)?(\d+)\s*\(", re.IGNORECASE)


class Unsuitable(StoreError):
    """This PostgreSQL could lose acknowledged writes, or takes none."""


class LoginFailed(ConnectionRefusedError):
    """PostgreSQL or its proxy does not accept the password."""


def schema_of(shard: int) -> str:
    return f"felixresp_{shard}" if shard else "felixresp"


class Address:
    """Where PostgreSQL is; ``allowed`` names the settings that may be unsafe.
    ``shard`` selects the schema; with None, a store of several shards is refused."""

    def __init__(
        self, url: str, allowed: Collection[str] = (), shard: int | None = None
    ) -> None:
        self._url, self._password = url, ""
        self.shard = shard
        self.schema = schema_of(shard or 0)
        found = _HOSTS.fullmatch(url)
        before, hosts, after = found.groups() if found else (url, "", "")
        self._parts = before, hosts.split(","), after

        self._allowed = allowed
        self.has_proxy = _PROXY in allowed
        self.backoff = Backoff()
        self._has_worked = False
        self._unsafe = {n: row for n, row in _UNSAFE.items() if n not in allowed}

        # The URL may hold a password, also among its parameters.
        self.shown = "PostgreSQL"
        if found := _PLACE.fullmatch(url):
            self.shown = f"postgresql://{found[1]}"

    def of_shard(self, shard: int, place: str = "") -> Address:
        """A shard's address. One in another PostgreSQL, at ``place``, gets the password
        of this URL."""
        address = Address(place or self._url, self._allowed, shard)
        if place:
            url = urlsplit(self._url)
            in_query = parse_qs(url.query).get("password", [""])[-1]
            address._password = unquote(url.password or "") or in_query
        return address

    def describe_failure(self, error: Exception) -> str:
        return f"cannot use {self.shown}: {describe_error(error)}"

    @property
    def durable_sql(self) -> str:
        """An SQL condition: the settings that ``check`` insists on still hold."""
        safe = (f"current_setting('{n}') <> '{v[0]}'" for n, v in self._unsafe.items())
        return " and ".join(safe) or "true"

    async def connect(self, timeout_s: float, settings: Mapping[str, str]) -> Any:
        """Raises one of PG_ERRORS, or StoreError for a URL that makes no sense."""
        settings = {**_SESSION, "search_path": self.schema, **settings}
        if _SYNCHRONOUS_COMMIT not in self._allowed:
            settings[_SYNCHRONOUS_COMMIT] = "on"

        self.backoff.begin_attempt()
        try:
            with Attempts() as attempts:
                connection = await self._connect_any(timeout_s, settings, attempts)
        except TimeoutError:  # No backoff: the timeout was pause enough.
            raise
        except PG_ERRORS as error:
            attempts.restore_order()
            is_login = isinstance(error, LoginFailed)
            pause_max_s = _LOGIN_PAUSE_MAX_S if is_login else _PAUSE_MAX_S
            self.backoff.note_failure(error, pause_max_s)
            raise

        if getattr(connection.get_settings(), "in_hot_standby", "") == "on":
            attempts.restore_order()
        self.backoff.reset()
        self._has_worked = True
        return connection

    async def _connect_any(
        self, timeout_s: float, settings: dict[str, str], attempts: Attempts
    ) -> Any:
        before, hosts, after = self._parts
        tries = len(hosts)
        while True:
            try:
                url = Url(before + ",".join(hosts) + after)
                for option, remedy in url.ignored():
                    _warn_once(self.shown, url.database, option, remedy)
                async with asyncio.timeout(min(timeout_s, url.connect_max_s)):
                    return await self._open_session(url, settings)
            except TimeoutError as error:
                # The tracebacks hold this task, which will hold the error: a cycle.
                drop_tracebacks(error)

                # All hosts share the timeout, and a silent one used it up. So the next
                # attempt begins with the next host.
                hosts = [*hosts[1:], hosts[0]]
                self._parts = before, hosts, after
                tries -= 1
                msg = self._explain_timeout(attempts)
                extra_tries = _EXTRA_TRIES_MAX if attempts.note_timeout() else 0
                if tries + extra_tries <= 0:
                    raise TimeoutError(msg) from None
            except OSError:  # An untrusted certificate is a ValueError too.
                raise
            except ValueError as error:
                if self._has_worked:
                    # The URL has worked before, so a file that it names is probably
                    # being replaced. An OSError is retried.
                    raise OSError(_explain_url(error)) from None
                msg = f"cannot use {self.shown}: {_explain_url(error)}"
                raise StoreError(msg) from None

    def _explain_timeout(self, attempts: Attempts) -> str:
        if attempts.was_slow:
            return "the DNS lookup timed out; check the name servers"
        pool = "; the proxy may have no session to give" if self.has_proxy else ""
        return f"the attempt to connect timed out{pool}"

    async def _open_session(self, url: Url, settings: dict[str, str]) -> Any:
        """Log in and apply the settings. A proxy drops or refuses startup parameters,
        so behind one they are applied by a statement."""
        at_startup, later = ({}, settings) if self.has_proxy else (settings, {})
        connection = await self._log_in(url, at_startup)
        try:
            if connection.get_server_version().major >= 17:
                later = {**later, "transaction_timeout": "0"}
            calls = (f"set_config('{n}', '{v}', false)" for n, v in later.items())
            statement = f"select {', '.join(calls)}"

            # Detect a pooler by the process ID, which it makes up. Its other clients
            # inherit the session, so in that case the statement must set nothing, and
            # must not be prepared.
            if not self.has_proxy:
                statement += f" where pg_backend_pid() = {connection.get_server_pid()}"
            if await connection.execute(statement) != "SELECT 1":
                raise self._pooler_refused()
        except BaseException:
            connection.terminate()
            raise
        return connection

    async def _log_in(self, url: Url, settings: dict[str, str]) -> Any:
        if self._password:
            password = Password(self._password, "the password is from the store's URL")
        else:
            password = url.password()

        try:
            connecting = asyncpg.connect(
                url.dsn,
                password=password.text,
                ssl=url.system_tls(),
                server_settings=settings,
                # A cached statement that expires leaves a reference cycle.
                max_cached_statement_lifetime=0,
            )
            return await without_cycles(connecting)
        except FileNotFoundError, PermissionError:
            url.check_tls_files()
            raise
        except asyncpg.PostgresError as error:
            # A proxy has one error code for everything, so go by the text too.
            text = str(error).partition("\n")[0]
            is_unsupported = "unsupported startup parameter" in text.lower()
            if is_unsupported and not self.has_proxy:
                raise self._pooler_refused() from None
            if is_unsupported or isinstance(error, asyncpg.UndefinedObjectError):
                msg = f"{text}; remove it from the URL"
                raise ConnectionRefusedError(msg) from None
            if isinstance(error, asyncpg.InvalidPasswordError) or (
                "authentication failed" in text
            ):
                msg = f"{text}; {password.origin}"
                raise LoginFailed(msg) from None
            raise

    async def is_durable(self, link: Link) -> bool:
        """Whether PostgreSQL's settings are still safe. Ask after a commit that may
        have waited for the standby: emptying synchronous_standby_names ends that wait
        without a warning."""
        return bool(await link.fetch(f"select 1 where {self.durable_sql}"))

    async def check(self, link: Link) -> int:
        """Check PostgreSQL's version and settings, and return how many copies an
        acknowledged write has. Raises Unsuitable."""
        names = [*_UNSAFE, "transaction_read_only", "server_version_num"]
        found: dict[str, str] = dict(await link.fetch(_SETTINGS, names))

        if int(found["server_version_num"]) < _VERSION_MIN * 10_000:
            why = f"is older than PostgreSQL {_VERSION_MIN}"
            raise self._refuse(why, "upgrade it")
        if found["transaction_read_only"] == "on":
            why = "takes no writes: it is a standby, or set to be read-only"
            raise self._refuse(why, "give the address of the primary")
        for name, (value, why, remedy) in self._unsafe.items():
            if found[name] == value:
                raise self._refuse(why, f"{remedy}, or {self._how_to_allow(name)}")

        return 1 + count_standbys(found[_STANDBYS])

    def _how_to_allow(self, name: str) -> str:
        advice = f"allow it with --store-allow {name}"
        if self._allowed:
            advice += f' (in all: "{" ".join([*self._allowed, name])}")'
        return advice

    def _pooler_refused(self) -> ConnectionRefusedError:
        """Make the error for a pooler. It ends a first start, while a running server
        tries again."""
        return ConnectionRefusedError(_POOLER.format(allow=self._how_to_allow(_PROXY)))

    def _refuse(self, why: str, remedy: str) -> Unsuitable:
        return Unsuitable(f"{self.shown} {why}; {remedy}")


@cache
def _warn_once(place: str, database: str, option: str, remedy: str) -> None:
    _LOG.warning(
        "%s uses the database %s and ignores %s; to keep this store, %s; to use"
        " another, run felixresp move",
        place,
        "(hidden)" if may_hold_password(database) else f'"{database}"',
        option,
        remedy,
    )


def _explain_url(error: ValueError) -> str:
    """Describe an error in the URL. An unknown error's own text is left out, as it may
    quote a part of the password."""
    if not isinstance(error, BadOption | asyncpg.ClientConfigurationError):
        return f"the URL of the store cannot be read; {_ESCAPES}"
    text = str(error).partition("\n")[0]
    if "root certificate" in text:
        text += "; add sslrootcert=system, or sslrootcert=FILE with the provider's CA"
    return text


def count_standbys(names: str) -> int:
    """How many standbys confirm a commit, by synchronous_standby_names."""
    if found := _COUNT.match(names):
        return int(found[1])
    return 1 if names.strip() else 0

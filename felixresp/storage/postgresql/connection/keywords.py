"""What becomes of each of libpq's connection keywords: honoured, ignored or refused.

asyncpg sends any keyword that it does not know to PostgreSQL, as a session setting.
"""

from __future__ import annotations

from typing import Final, NamedTuple


class Lacking(NamedTuple):
    """A keyword that asyncpg lacks. It is refused, unless its value is harmless."""

    remedy: str
    harmless: tuple[str, ...] = ()
    # The keyword's environment variable. Only keywords that affect security have one
    # here, and only they are refused in the environment and the service file too.
    variable: str = ""


# The keywords that take effect, each with its environment variable if that is read.
HONOURED: Final = {
    "connect_timeout": "",
    "dbname": "PGDATABASE",
    "gsslib": "PGGSSLIB",
    "host": "PGHOST",
    "krbsrvname": "PGKRBSRVNAME",
    "options": "",
    "passfile": "PGPASSFILE",
    "password": "PGPASSWORD",
    "port": "PGPORT",
    "service": "",
    "ssl_max_protocol_version": "PGSSLMAXPROTOCOLVERSION",
    "ssl_min_protocol_version": "PGSSLMINPROTOCOLVERSION",
    "sslcert": "PGSSLCERT",
    "sslcrl": "PGSSLCRL",
    "sslkey": "PGSSLKEY",
    "sslmode": "PGSSLMODE",
    "sslnegotiation": "PGSSLNEGOTIATION",
    "sslpassword": "",
    "sslrootcert": "PGSSLROOTCERT",
    "target_session_attrs": "PGTARGETSESSIONATTRS",
    "user": "PGUSER",
}
IGNORED: Final = (
    "application_name",
    "client_encoding",
    "fallback_application_name",
    "gssdelegation",
    "keepalives",
    "keepalives_count",
    "keepalives_idle",
    "keepalives_interval",
    "load_balance_hosts",
    "max_protocol_version",
    "sslcompression",
    "tcp_user_timeout",
)
_REMOVE = "remove it"
_VERIFY = (
    "remove it, and verify the server with sslmode=verify-full and sslrootcert=system"
    " or sslrootcert=FILE"
)
_USE_PASSWORD = "remove it, and give a password or a client certificate"
_USE_SSLMODE = "replace it with sslmode, such as sslmode=require"
LACKING: Final = {
    "channel_binding": Lacking(_VERIFY, ("disable", "prefer"), "PGCHANNELBINDING"),
    "gssencmode": Lacking(_VERIFY, ("disable", "prefer"), "PGGSSENCMODE"),
    "hostaddr": Lacking("remove it, and give the address as the host"),
    "min_protocol_version": Lacking(_REMOVE, ("3.0",)),
    "oauth_client_id": Lacking(_USE_PASSWORD),
    "oauth_client_secret": Lacking(_USE_PASSWORD),
    "oauth_issuer": Lacking(_USE_PASSWORD),
    "oauth_scope": Lacking(_USE_PASSWORD),
    "replication": Lacking(_REMOVE, ("0", "false", "no", "off")),
    "require_auth": Lacking(_VERIFY, (), "PGREQUIREAUTH"),
    "requirepeer": Lacking(
        "remove it, and let only PostgreSQL write to the directory of its socket",
        (),
        "PGREQUIREPEER",
    ),
    "requiressl": Lacking(_USE_SSLMODE, ("0",), "PGREQUIRESSL"),
    "scram_client_key": Lacking(_USE_PASSWORD),
    "scram_server_key": Lacking(_USE_PASSWORD),
    "ssl": Lacking(_USE_SSLMODE),
    "sslcertmode": Lacking(_REMOVE, ("allow",), "PGSSLCERTMODE"),
    "sslcrldir": Lacking("replace it with sslcrl=FILE", (), "PGSSLCRLDIR"),
    "sslkeylogfile": Lacking(_REMOVE),
    "sslsni": Lacking(_REMOVE, ("1",), "PGSSLSNI"),
}

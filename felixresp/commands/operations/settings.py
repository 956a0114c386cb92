"""The CONFIG command: settings, and Redis settings that are constants here.

Setting a constant to its own value succeeds. Any other value is rejected, so that no
client relies on behaviour that it will not get.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from contextlib import nullcontext

from felixresp.commands.args import Args
from felixresp.commands.context import Context
from felixresp.commands.error_texts import SYNTAX, CommandError, shown
from felixresp.commands.glob import matches
from felixresp.commands.help import help_row
from felixresp.commands.ports import PortKind
from felixresp.commands.row import Row, container
from felixresp.commands.sharding.user_changes import new_version, note_common_settings
from felixresp.commands.unquoted import check_quotes
from felixresp.config import ALIASES, SETTINGS, InvalidSetting
from felixresp.engine.groups.consumers.prefetch import update_all_deadlines
from felixresp.protocol.reply import OK, Map, Reply
from felixresp.redaction import ends_in_newline, newline_warning
from felixresp.system.file_limit import raise_file_limit

_CONSTANTS = {
    "activedefrag": "no",
    "appendonly": "yes",
    "io-threads": "1",
    "latency-tracking": "yes",
    "latency-tracking-info-percentiles": "50 99 99.9",
    "maxmemory-policy": "noeviction",
    "min-replicas-to-write": "0",
    "replica-read-only": "yes",
    "replicaof": "",
    "save": "",
    "slaveof": "",
    "stop-writes-on-bgsave-error": "yes",
}
_TLS_LINKS = ("tls-cluster", "tls-replication")  # Settings for TLS between servers.
_FSYNC = {"always": "always", "interval": "everysec", "none": "no"}


def get(ctx: Context, args: Args) -> Reply:
    found: dict[bytes, Reply] = {}
    patterns = args.rest()
    constants = _constants(ctx)

    for name in (*SETTINGS, *ALIASES, *constants):
        for pattern in patterns:
            if matches(pattern.lower(), name.encode()):
                # A name without a wildcard comes back as the client spelled it.
                is_exact = pattern.lower() == name.encode()
                text = constants[name] if name in constants else _value_of(ctx, name)
                value = text.encode("utf-8", "surrogateescape")
                found[pattern if is_exact else name.encode()] = value
                break
    return Map(tuple(found.items()))


def set_(ctx: Context, args: Args) -> Reply:
    words = args.rest()
    try:
        return _set(ctx, Args(words, 0))
    except CommandError:
        # If the value of a group-* setting only lacks quotes, say so instead. Other
        # settings get no such hint, so that their errors stay the same as in Redis.
        if words[0].lower().startswith(b"group-"):
            check_quotes(words)
        raise


def _set(ctx: Context, args: Args) -> Reply:
    # No setting changes until all values are validated and stored.
    values = _parse_values(ctx, args)
    activate_certificates = _read_certificates(ctx, values)

    # Store the values for the next server. requirepass changes the default user, so it
    # also needs a new version of the users, which the shards share.
    with new_version(ctx) if "requirepass" in values else nullcontext():
        ctx.server.keep_settings(values)

    # An ack can restart the timeouts of other claims, but their new deadlines are
    # computed only when needed. Compute them now, while the old settings still apply.
    if any(name.startswith("group-") for name in values):
        update_all_deadlines(ctx.keyspace.streams())

    before = {name: ctx.settings.get(name) for name in SETTINGS}
    for name, text in values.items():
        ctx.settings.set(name, text)
    activate_certificates()
    # Compare all settings, because setting one may change others.
    ctx.settings.changed.update(
        name for name, text in before.items() if ctx.settings.get(name) != text
    )

    if any(name.startswith(("group-", "lookahead-")) for name in values):
        ctx.keyspace.follow_settings(ctx.now_ms)
    if "requirepass" in values:
        _require_password(ctx)
    ctx.server.statistics.read_settings()
    note_common_settings(ctx, values)
    return OK


def _parse_values(ctx: Context, args: Args) -> dict[str, str]:
    """Validate the arguments of CONFIG SET, and return the new values by name."""
    if args.remaining() % 2:
        raise CommandError(SYNTAX)

    constants = _constants(ctx)
    values: dict[str, str] = {}
    while args:
        arg, value = args.bytes(), args.bytes()
        name = arg.decode("latin-1").lower()
        name = ALIASES.get(name, name)
        setting = SETTINGS.get(name)
        text = value.decode("utf-8", "surrogateescape")

        if setting is None and name not in constants:
            raise _config_unknown(arg)
        if constants.get(name) == text.lower():
            continue
        if setting is None or setting.fixed:
            raise _config_failed(arg, b"can't set immutable config")
        if name in values:
            raise _config_failed(arg, b"duplicate parameter")

        try:
            setting.parse(text)
        except InvalidSetting as exc:
            reason = str(exc).encode("utf-8", "surrogateescape")
            raise _config_failed(arg, reason) from None
        if name == "maxclients":
            _check_file_limit(arg, int(text))
        values[name] = text
    return values


def _require_password(ctx: Context) -> None:
    ctx.server.users.require_password()
    if ends_in_newline(ctx.settings.requirepass):
        ctx.keyspace.ledger.notices.append(newline_warning("requirepass"))


def resetstat(ctx: Context, _args: Args) -> Reply:
    ctx.server.reset_statistics()
    return OK


def rewrite(ctx: Context, _args: Args) -> Reply:
    ctx.server.rewrite_settings()
    return OK


def _value_of(ctx: Context, name: str) -> str:
    """Return a setting's value. ``dir`` is made absolute, because the client does not
    know the server's working directory."""
    text = ctx.settings.get(ALIASES.get(name, name))
    return os.path.abspath(text) if name == "dir" else text


def _read_certificates(ctx: Context, values: Mapping[str, str]) -> Callable[[], None]:
    """Reload the certificates if ``values`` has any TLS setting, even with the same
    path: the files may have changed. Return a function that activates them."""
    names = [name for name in values if name.startswith("tls-")]
    if not names:
        return lambda: None

    draft = ctx.settings.copy()
    for name in names:
        draft.set(name, values[name])
    try:
        return ctx.server.read_certificates(draft)
    except InvalidSetting as error:
        reason = str(error).encode("utf-8", "surrogateescape")
        raise _config_failed(names[0].encode(), reason) from None


def _check_file_limit(arg: bytes, wanted: int) -> None:
    possible = raise_file_limit(wanted)
    if possible < wanted:
        reason = (
            b"The operating system is not able to handle the specified number of"
            b" clients, try with %d" % possible
        )
        raise _config_failed(arg, reason)


def _constants(ctx: Context) -> Mapping[str, str]:
    durability = ctx.settings.durability.partition(" ")[0]
    enabled = "yes" if ctx.client.port_kind is PortKind.CLUSTER else "no"
    return {
        **_CONSTANTS,
        "appendfsync": _FSYNC[durability],
        "cluster-enabled": enabled,
        **dict.fromkeys(_TLS_LINKS, "yes" if ctx.settings.tls_port else "no"),
    }


def _config_unknown(name: bytes) -> CommandError:
    return CommandError(
        b"ERR Unknown option or number of arguments for CONFIG SET - '%b'" % shown(name)
    )


def _config_failed(name: bytes, reason: bytes) -> CommandError:
    return CommandError(
        b"ERR CONFIG SET failed (possibly related to argument '%b') - %b"
        % (shown(name), reason)
    )


ROWS: tuple[Row, ...] = (
    container("CONFIG", "server", "2.0.0", "Reads and changes settings."),
    Row("CONFIG|GET parameter [parameter ...]",
        get, -3, "admin noscript loading stale", None,
        "server", "2.0.0", "O(N) where N is the number of settings",
        "Returns the settings that match the patterns."),
    help_row("CONFIG", "server", "5.0.0"),
    Row("CONFIG|RESETSTAT",
        resetstat, 2, "admin noscript loading stale", None,
        "server", "2.0.0", "O(1)", "Resets the counters of INFO.",
        tips="request_policy:all_nodes response_policy:all_succeeded"),
    Row("CONFIG|REWRITE",
        rewrite, 2, "admin noscript loading stale", None,
        "server", "2.8.0", "O(1)",
        "Saves the changes of CONFIG SET in the settings file.",
        tips="request_policy:all_nodes response_policy:all_succeeded"),
    Row("CONFIG|SET parameter value [parameter value ...]",
        set_, -4, "admin noscript loading stale", None,
        "server", "2.0.0", "O(N) where N is the number of settings",
        "Changes settings atomically.",
        tips="request_policy:all_nodes response_policy:all_succeeded"),
)  # fmt: skip

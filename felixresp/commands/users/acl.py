"""The ACL command: users, their permissions, and the log of denials."""

from __future__ import annotations

from collections.abc import Sequence

from felixresp.commands.args import Args
from felixresp.commands.context import Answer, Client, Context, Outcome, disconnect
from felixresp.commands.error_texts import (
    CommandError,
    bad_subcommand,
    escaped,
    wrong_arity,
)
from felixresp.commands.help import help_row
from felixresp.commands.row import Row, container
from felixresp.commands.sharding.user_changes import for_all_shards
from felixresp.commands.users.acl_texts import (
    BAD_PASSWORD_BITS,
    BAD_USER_NAME,
    DEFAULT_USER_STAYS,
    NO_USERS_FILE,
    USERS_NOT_SAVED,
    bad_rule,
    command_not_found,
    unknown_category,
    unmatched_parenthesis,
    unreadable_users_file,
    user_not_found,
)
from felixresp.commands.users.rights import Reason, Selector
from felixresp.commands.users.rules import (
    CATEGORIES,
    RuleError,
    UnmatchedParenthesis,
    joined,
)
from felixresp.commands.users.user import DEFAULT_USER, User
from felixresp.commands.users.users import BadUsersFile, LoggedRefusal, is_user_name
from felixresp.protocol.reply import OK, Map, Reply, Set
from felixresp.redaction import ends_in_newline, newline_warning

_DEFAULT_BITS = 256
_BITS_MAX = 4096
_DEFAULT_LOG_COUNT = 10
_LISTED_BYTES_MAX = 1000
_DENIED_ACTIONS = {
    Reason.COMMAND: b"run the '%b' command",
    Reason.KEY: b"access the '%b' key",
    Reason.GROUP: b"access the '%b' group",
    Reason.CHANNEL: b"access the '%b' channel",
}


def cat(ctx: Context, args: Args) -> Reply:
    if args.remaining() > 1:
        raise bad_subcommand(b"acl", args.argv[1])  # noqa: EM101
    if not args:
        return list(CATEGORIES)
    category = args.bytes()
    names = ctx.server.users.catalog.by_category.get(category.lower())
    if names is None:
        raise unknown_category(category)
    return list(names)


@for_all_shards
def deluser(ctx: Context, args: Args) -> Answer:
    names = args.rest()
    if DEFAULT_USER in names:
        raise CommandError(DEFAULT_USER_STAYS)
    removed = ctx.server.users.delete(names)
    return Outcome(len(removed), disconnect(ctx, _revoked_clients(ctx, removed)))


def dryrun(ctx: Context, args: Args) -> Reply:
    name, request = args.bytes(), args.rest()
    users = ctx.server.users
    user = users.get(name)
    if user is None:
        raise user_not_found(name)

    command = users.catalog.commands.get(request[0].lower())
    if command is None or b"|" in command.name:
        raise command_not_found(request[0])
    if command.subcommands and len(request) > 1:
        command = command.subcommands.get(request[1].lower())
        if command is None:
            raise command_not_found(request[0])
    if not command.accepts(len(request)):
        raise wrong_arity(command.name)

    refusal = user.check(command, request)
    if refusal is None:
        return OK
    return b"User %b has no permissions to %b" % (
        name,
        _DENIED_ACTIONS[refusal.reason] % refusal.subject,
    )


def genpass(ctx: Context, args: Args) -> Reply:
    if args.remaining() > 1:
        raise bad_subcommand(b"acl", args.argv[1])  # noqa: EM101
    bits = args.int() if args else _DEFAULT_BITS
    if not 0 < bits <= _BITS_MAX:
        raise CommandError(BAD_PASSWORD_BITS)
    digits = (bits + 3) // 4
    return ctx.server.random_bytes((digits + 1) // 2).hex()[:digits].encode()


def getuser(ctx: Context, args: Args) -> Reply:
    user = ctx.server.users.get(args.bytes())
    if user is None:
        return None
    others = [Map(_selector_fields(selector)) for selector in user.selectors[1:]]
    return Map(
        (
            (b"flags", Set(user.flags())),
            (b"passwords", list(user.passwords)),
            *_selector_fields(user.root),
            (b"selectors", others),
        )
    )


def list_(ctx: Context, _args: Args) -> Reply:
    return [bytes(user) for user in ctx.server.users.all()]


@for_all_shards
def load(ctx: Context, _args: Args) -> Answer:
    file, users = _users_file(ctx), ctx.server.users
    before = users.dump()
    try:
        removed = users.load(ctx.server.users_file.read(), file)
    except OSError as error:
        reason = (error.strerror or str(error)).encode()
        raise unreadable_users_file(file, reason) from None
    except BadUsersFile as error:
        raise CommandError(b"ERR " + error.text) from None

    if changed := set(users.dump().splitlines()) - set(before.splitlines()):
        names = sorted(line.split(b" ")[1] for line in changed)
        listed = escaped(b", ".join(names)[:_LISTED_BYTES_MAX]).decode()
        ctx.keyspace.ledger.notices.append(f"ACL LOAD has added or changed {listed}")

    return Outcome(OK, disconnect(ctx, _revoked_clients(ctx, removed)))


def _revoked_clients(ctx: Context, removed: Sequence[User]) -> list[Client]:
    is_revoked = ctx.server.users.is_revoked
    return [client for client in ctx.server.clients() if is_revoked(client, removed)]


def log(ctx: Context, args: Args) -> Reply:
    if args.remaining() > 1:
        raise bad_subcommand(b"acl", args.argv[1])  # noqa: EM101
    refusals = ctx.server.users.refusals
    if args and args.peek().upper() == b"RESET":
        refusals.clear()
        return OK
    count = args.int() if args else _DEFAULT_LOG_COUNT
    return [_log_entry(ctx, refusal) for refusal in refusals.newest(count)]


def save(ctx: Context, _args: Args) -> Reply:
    _users_file(ctx)
    users = ctx.server.users
    lines = users.dump()
    try:
        ctx.server.users_file.write(lines)
    except OSError:
        raise CommandError(USERS_NOT_SAVED) from None

    users.note_saved(lines)
    return OK


@for_all_shards
def setuser(ctx: Context, args: Args) -> Answer:
    name = args.bytes()
    if not is_user_name(name):
        raise CommandError(BAD_USER_NAME)

    try:
        rules = joined(args.rest())
        ctx.server.users.change(name, rules)
    except UnmatchedParenthesis as error:
        raise unmatched_parenthesis(error.start) from None
    except RuleError as error:
        raise bad_rule(error.rule, error.text) from None

    if any(x.startswith(b">") and ends_in_newline(x.decode("latin-1")) for x in rules):
        ctx.keyspace.ledger.notices.append(newline_warning("ACL SETUSER"))

    targets = [
        client
        for client in ctx.server.clients()
        if client.acts_for(name) and ctx.server.users.has_forbidden_subscription(client)
    ]
    return Outcome(OK, disconnect(ctx, targets)) if targets else OK


def users(ctx: Context, _args: Args) -> Reply:
    return list(ctx.server.users.names())


def whoami(ctx: Context, _args: Args) -> Reply:
    return ctx.user


def _selector_fields(selector: Selector) -> list[tuple[Reply, Reply]]:
    """Return a selector's fields for GETUSER; ``groups`` only if it is restricted."""
    shown: list[tuple[Reply, Reply]] = [
        (b"commands", selector.show_commands()),
        (b"keys", selector.show_keys()),
        (b"channels", selector.show_channels()),
    ]
    if not selector.all_groups:
        shown.append((b"groups", selector.show_groups()))
    return shown


def _log_entry(ctx: Context, refusal: LoggedRefusal) -> Reply:
    age_s = (ctx.wall_ms - refusal.updated_ms) / 1000
    return Map(
        (
            (b"count", refusal.count),
            (b"reason", refusal.reason),
            (b"context", refusal.context),
            (b"object", refusal.subject),
            (b"username", refusal.user),
            (b"age-seconds", age_s),
            (b"client-info", refusal.client),
            (b"entry-id", refusal.number),
            (b"timestamp-created", refusal.created_ms),
            (b"timestamp-last-updated", refusal.updated_ms),
        )
    )


def _users_file(ctx: Context) -> bytes:
    file = ctx.settings.aclfile
    if not file:
        raise CommandError(NO_USERS_FILE)
    return file.encode("utf-8", "surrogateescape")


ROWS: tuple[Row, ...] = (
    container("ACL", "server", "6.0.0", "Manages users and their permissions."),
    Row("ACL|CAT [category]",
        cat, -2, "noscript loading stale", None,
        "server", "6.0.0", "O(N) where N is the number of commands",
        "Lists the ACL categories, or the commands in one."),
    Row("ACL|DELUSER username [username ...]",
        deluser, -3, "admin noscript loading stale", None,
        "server", "6.0.0", "O(N) where N is the number of connections",
        "Deletes users and closes their connections.",
        tips="request_policy:all_nodes response_policy:all_succeeded"),
    Row("ACL|DRYRUN username command [arg [arg ...]]",
        dryrun, -4, "admin noscript loading stale", None,
        "server", "7.0.0", "O(1)",
        "Checks whether a user may run a command, without running it."),
    Row("ACL|GENPASS [bits]",
        genpass, -2, "noscript loading stale", None,
        "server", "6.0.0", "O(1)", "Generates a random password."),
    Row("ACL|GETUSER username",
        getuser, 3, "admin noscript loading stale", None,
        "server", "6.0.0", "O(N) where N is the number of the user's rules",
        "Returns a user's permissions."),
    help_row("ACL", "server", "6.0.0"),
    Row("ACL|LIST",
        list_, 2, "admin noscript loading stale", None,
        "server", "6.0.0", "O(N) where N is the number of users",
        "Lists all users with their rules, as in the ACL file."),
    Row("ACL|LOAD",
        load, 2, "admin noscript loading stale", None,
        "server", "6.0.0", "O(N) where N is the number of users",
        "Replaces all users with those in the ACL file."),
    Row("ACL|LOG [count | RESET]",
        log, -2, "admin noscript loading stale", None,
        "server", "6.0.0", "O(N) where N is the number of entries shown",
        "Lists or clears the recent denials and failed authentications."),
    Row("ACL|SAVE",
        save, 2, "admin noscript loading stale", None,
        "server", "6.0.0", "O(N) where N is the number of users",
        "Writes all users to the ACL file.",
        tips="request_policy:all_nodes response_policy:all_succeeded"),
    Row("ACL|SETUSER username [rule [rule ...]]",
        setuser, -3, "admin noscript loading stale", None,
        "server", "6.0.0", "O(N) where N is the number of rules",
        "Creates a user, or changes its rules.",
        tips="request_policy:all_nodes response_policy:all_succeeded"),
    Row("ACL|USERS",
        users, 2, "admin noscript loading stale", None,
        "server", "6.0.0", "O(N) where N is the number of users",
        "Lists the user names."),
    Row("ACL|WHOAMI",
        whoami, 2, "noscript loading stale", None,
        "server", "6.0.0", "O(1)", "Returns the name of the connection's user."),
)  # fmt: skip

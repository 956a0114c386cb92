"""Connection commands: AUTH, HELLO, PING, SELECT, RESET, QUIT and CLIENT.

While the default user has no password, every new connection is authenticated as that
user. The setting ``requirepass`` gives it one.
"""

from __future__ import annotations

from collections.abc import Callable

from felixresp.commands.args import Args, integer, timeout
from felixresp.commands.clients.transactions import end_multi
from felixresp.commands.context import (
    Answer,
    Client,
    Close,
    Context,
    Outcome,
    PauseClients,
    Reset,
    ResumeClients,
    disconnect,
)
from felixresp.commands.error_texts import (
    SYNTAX,
    CommandError,
    bad_subcommand,
    shown,
    wrong_arity,
)
from felixresp.commands.help import help_row
from felixresp.commands.lookup import database, refuse_in_cluster
from felixresp.commands.ports import PortKind
from felixresp.commands.row import Row, container
from felixresp.commands.sharding.user_changes import is_for_all_shards
from felixresp.commands.users.permission import log_refusal
from felixresp.commands.users.user import DEFAULT_USER
from felixresp.protocol.reply import OK, PONG, Map, Reply, Simple, Verbatim

_TYPES = frozenset((b"normal", b"master", b"replica", b"slave", b"pubsub"))
_INFO_BYTES_MAX = 1024

_MODES = {
    PortKind.PLAIN: b"standalone",
    PortKind.CLUSTER: b"cluster",
    PortKind.SENTINEL: b"sentinel",
}
REDIS_VERSION = b"8.10.0"  # Clients use this to decide which commands to send.
NAME_BYTES_MAX = 64 * 1024

_NO_PROTOCOL = b"NOPROTO unsupported protocol version"
_PROTOCOL_NOT_AN_INTEGER = b"ERR Protocol version is not an integer or out of range"
_HELLO_NO_AUTH = (
    b"NOAUTH HELLO must be called with the client already authenticated, otherwise "
    b"the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the "
    b"client and select the RESP protocol version at the same time"
)
_WRONG_PASSWORD = b"WRONGPASS invalid username-password pair or user is disabled."
_NO_PASSWORD_SET = (
    b"ERR AUTH <password> called without any password configured for the default "
    b"user. Are you sure your configuration is correct?"
)
_BAD_CLIENT_NAME = (
    b"ERR Client names cannot contain spaces, newlines or special characters."
)
_BAD_CLIENT_ID = b"ERR Invalid client ID"
_BAD_UNBLOCK_REASON = b"ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"
_NO_SUCH_CLIENT = b"ERR No such client"
_KILL_ID_NOT_POSITIVE = b"ERR client-id should be greater than 0"
_MAXAGE_NOT_AN_INTEGER = b"ERR maxage is not an integer or out of range"
_MAXAGE_NOT_POSITIVE = b"ERR maxage should be greater than 0"
_BAD_PAUSE_MODE = b"ERR CLIENT PAUSE mode must be WRITE or ALL"


def id_(ctx: Context, _args: Args) -> Reply:
    return ctx.client.id


def getname(ctx: Context, _args: Args) -> Reply:
    return ctx.client.name or None


def setname(ctx: Context, args: Args) -> Reply:
    ctx.client.name = client_name(args.bytes())
    return OK


def setinfo(ctx: Context, args: Args) -> Reply:
    arg, value = args.bytes(), args.bytes()
    option = arg.upper()
    if option not in (b"LIB-NAME", b"LIB-VER"):
        raise _unrecognized_option(arg)
    if not printable(value) or len(value) > _INFO_BYTES_MAX:
        raise _bad_client_info(option)
    if option == b"LIB-NAME":
        ctx.client.lib_name = value
    else:
        ctx.client.lib_version = value
    return OK


def info(ctx: Context, args: Args) -> Reply:
    return Verbatim(_describe_client(ctx, ctx.client, args))


def list_(ctx: Context, args: Args) -> Reply:
    clients = ctx.server.clients()
    if args:
        option = args.token()
        if option == b"TYPE" and args.remaining() == 1:
            clients = list(filter(_has_type(args.bytes()), clients))
        elif option == b"ID" and args:
            wanted = {integer(arg, _BAD_CLIENT_ID) for arg in args.rest()}
            clients = [client for client in clients if client.id in wanted]
        else:
            raise CommandError(SYNTAX)
    return Verbatim(b"".join(_describe_client(ctx, client, args) for client in clients))


def _describe_client(ctx: Context, client: Client, args: Args) -> bytes:
    request = args.argv if client is ctx.client else ()
    return ctx.server.describe(client, ctx.now_ms, request) + b"\n"


def no_evict(ctx: Context, args: Args) -> Reply:
    ctx.client.no_evict = _is_on(args)
    return OK


def no_touch(ctx: Context, args: Args) -> Reply:
    ctx.client.no_touch = _is_on(args)
    ctx.client.choose_path()
    return OK


def unblock(ctx: Context, args: Args) -> Reply:
    if args.remaining() > 2:
        raise bad_subcommand(b"client", args.argv[1])  # noqa: EM101
    arg = args.bytes()
    reason = args.token() if args else b"TIMEOUT"
    if reason not in (b"TIMEOUT", b"ERROR"):
        raise CommandError(_BAD_UNBLOCK_REASON)
    return int(ctx.server.unblock(integer(arg), error=reason == b"ERROR"))


def kill(ctx: Context, args: Args) -> Answer:
    if args.remaining() == 1:
        address = args.bytes()
        targets = [c for c in ctx.server.clients() if c.address == address]
        if not targets:
            raise CommandError(_NO_SUCH_CLIENT)
        return Outcome(OK, disconnect(ctx, targets[:1]))

    # Keyed by option, so that a repeated option replaces the earlier one.
    filters: dict[bytes, Callable[[Client], bool]] = {}
    skip_me = True
    while args:
        option = args.token()
        if option == b"SKIPME":
            skip_me = _is_yes(args)
        else:
            filters[option] = _kill_filter(ctx, option, args.bytes())

    targets = [
        client
        for client in ctx.server.clients()
        if all(matches(client) for matches in filters.values())
        and not (skip_me and client.id == ctx.client.id)
    ]

    # A client may be connected to several shards. Reply with the IDs, so that the
    # router can count each client once.
    if is_for_all_shards(ctx):
        return Outcome([client.id for client in targets], disconnect(ctx, targets))
    return Outcome(len(targets), disconnect(ctx, targets))


def pause(ctx: Context, args: Args) -> Answer:
    if args.remaining() > 2:
        raise bad_subcommand(b"client", args.argv[1])  # noqa: EM101
    arg = args.argv[args.position + 1].upper() if args.remaining() > 1 else b"ALL"
    if arg not in (b"WRITE", b"ALL"):
        raise CommandError(_BAD_PAUSE_MODE)
    until_ms = ctx.now_ms + timeout(args, ctx.now_ms)
    return Outcome(OK, (PauseClients(until_ms, arg == b"ALL"),))


def unpause(_ctx: Context, _args: Args) -> Answer:
    return Outcome(OK, (ResumeClients(),))


def reply(ctx: Context, args: Args) -> Reply:
    client = ctx.client
    match args.token():
        case b"ON":
            client.replies_to_skip = 0
        case b"OFF":
            client.replies_to_skip = -1
        case b"SKIP":
            if client.replies_to_skip >= 0:
                client.replies_to_skip = 2  # This reply and the next.
        case _:
            raise CommandError(SYNTAX)
    return OK


def _kill_filter(ctx: Context, option: bytes, value: bytes) -> Callable[[Client], bool]:
    match option:
        case b"ID":
            wanted = integer(value, _KILL_ID_NOT_POSITIVE)
            if wanted < 1:
                raise CommandError(_KILL_ID_NOT_POSITIVE)
            return lambda client: client.id == wanted
        case b"TYPE":
            return _has_type(value)
        case b"USER":
            if ctx.server.users.get(value) is None:
                raise _no_such_user(value)
            return lambda client: client.acts_for(value)
        case b"ADDR":
            return lambda client: client.address == value
        case b"LADDR":
            return lambda client: client.local_address == value
        case b"MAXAGE":
            age_s = integer(value, _MAXAGE_NOT_AN_INTEGER)
            if age_s < 1:
                raise CommandError(_MAXAGE_NOT_POSITIVE)
            return lambda client: ctx.now_ms - client.created_ms >= age_s * 1000
        case _:
            raise CommandError(SYNTAX)


def _has_type(arg: bytes) -> Callable[[Client], bool]:
    """Return a filter by client type. Subscribers are pubsub; there are no replicas."""
    wanted = arg.lower()
    if wanted not in _TYPES:
        raise _unknown_client_type(arg)
    return lambda client: (
        wanted == (b"normal" if client.subscriptions is None else b"pubsub")
    )


def _is_on(args: Args) -> bool:
    arg = args.token()
    if arg not in (b"ON", b"OFF"):
        raise CommandError(SYNTAX)
    return arg == b"ON"


def _is_yes(args: Args) -> bool:
    arg = args.token()
    if arg not in (b"YES", b"NO"):
        raise CommandError(SYNTAX)
    return arg == b"YES"


def hello(ctx: Context, args: Args) -> Reply:
    client = ctx.client
    protocol = client.resp
    if args:
        protocol = args.int(error=_PROTOCOL_NOT_AN_INTEGER)
        if protocol not in (2, 3):
            raise CommandError(_NO_PROTOCOL)

    credentials: tuple[bytes, bytes] | None = None
    name: bytes | None = None
    while args:
        arg = args.bytes()
        option = arg.upper()
        if option == b"AUTH" and args.remaining() >= 2:
            credentials = args.bytes(), args.bytes()
        elif option == b"SETNAME" and args:
            name = client_name(args.bytes())
        else:
            raise _bad_hello_option(arg)

    if credentials:
        _authenticate(ctx, args, *credentials)
    if ctx.server.users.effective_user(client) is None:
        raise CommandError(_HELLO_NO_AUTH)
    if name is not None:
        client.name = name
    client.resp = protocol

    role = ((b"role", b"replica" if client.redirected else b"master"),)
    return Map(
        (
            (b"server", b"redis"),
            (b"version", REDIS_VERSION),
            (b"proto", protocol),
            (b"id", client.id),
            (b"mode", _MODES[client.port_kind]),
            *(() if client.port_kind is PortKind.SENTINEL else role),
            (b"modules", ()),
        )
    )


def auth(ctx: Context, args: Args) -> Reply:
    if args.remaining() > 2:
        raise CommandError(SYNTAX)
    if args.remaining() == 2:
        _authenticate(ctx, args, args.bytes(), args.bytes())
        return OK
    if ctx.server.users.default.no_password:
        raise CommandError(_NO_PASSWORD_SET)
    _authenticate(ctx, args, DEFAULT_USER, args.bytes())
    return OK


def ping(ctx: Context, args: Args) -> Reply:
    if args.remaining() > 1:
        raise wrong_arity(b"ping")  # noqa: EM101
    if ctx.client.subscriptions is not None and ctx.client.resp == 2:
        # A RESP2 subscriber expects every reply in the shape of a message.
        return [b"pong", args.bytes() if args else b""]
    return args.bytes() if args else PONG


def echo(_ctx: Context, args: Args) -> Reply:
    return args.bytes()


def quit_(_ctx: Context, _args: Args) -> Answer:
    return Outcome(OK, (Close(),))


def reset(ctx: Context, _args: Args) -> Answer:
    client = ctx.client
    end_multi(ctx)

    client.db = 0
    client.resp = 2
    client.name = b""
    ctx.keyspace.detach(client.id, ctx.now_ms)
    client.user, client.gave_password = ctx.server.users.initial_user(), False
    client.no_evict = client.no_touch = client.reads_anywhere = False
    client.replies_to_skip = 0

    ctx.server.channels.leave(client)
    ctx.server.tracker.stop(client)
    return Outcome(Simple(b"RESET"), (Reset(),))


def select(ctx: Context, args: Args) -> Reply:
    index = args.int()
    if index:
        refuse_in_cluster(ctx, b"SELECT")
    ctx.client.db = database(ctx, index)
    return OK


def client_name(name: bytes) -> bytes:
    """Validate a client name: it must fit into a line of CLIENT LIST."""
    if not printable(name) or len(name) > NAME_BYTES_MAX:
        raise CommandError(_BAD_CLIENT_NAME)
    return name


def printable(arg: bytes) -> bool:
    return all(0x21 <= byte <= 0x7E for byte in arg)


def _authenticate(ctx: Context, args: Args, name: bytes, password: bytes) -> None:
    user = ctx.server.users.authenticate(name, password)
    if user is None:
        log_refusal(ctx, b"auth", args.argv[0], name)
        raise CommandError(_WRONG_PASSWORD)
    # Detach the connection from its consumers: their claims stay with the previous
    # user.
    ctx.keyspace.detach(ctx.client.id, ctx.now_ms)
    ctx.client.user, ctx.client.gave_password = user, not user.open


def _bad_hello_option(arg: bytes) -> CommandError:
    return CommandError(b"ERR Syntax error in HELLO option '%b'" % shown(arg))


def _bad_client_info(option: bytes) -> CommandError:
    return CommandError(
        b"ERR %b cannot contain spaces, newlines or special characters." % option
    )


def _unrecognized_option(arg: bytes) -> CommandError:
    return CommandError(b"ERR Unrecognized option '%b'" % shown(arg))


def _unknown_client_type(arg: bytes) -> CommandError:
    return CommandError(b"ERR Unknown client type '%b'" % shown(arg))


def _no_such_user(arg: bytes) -> CommandError:
    return CommandError(b"ERR No such user '%b'" % shown(arg))


ROWS: tuple[Row, ...] = (
    Row("AUTH [username] password",
        auth, -2, "noscript loading stale fast no_auth allow_busy @connection", None,
        "connection", "1.0.0", "O(N) where N is the number of passwords",
        "Authenticates the connection."),
    container("CLIENT", "connection", "2.4.0", "Inspects and manages connections."),
    Row("CLIENT|GETNAME",
        getname, 2, "noscript loading stale @connection", None,
        "connection", "2.6.9", "O(1)", "Returns the connection's name."),
    help_row("CLIENT", "connection", "5.0.0", "@connection"),
    Row("CLIENT|ID",
        id_, 2, "noscript loading stale @connection", None,
        "connection", "5.0.0", "O(1)", "Returns the connection's ID."),
    Row("CLIENT|INFO",
        info, 2, "noscript loading stale @connection", None,
        "connection", "6.2.0", "O(1)", "Describes this connection.",
        tips="nondeterministic_output"),
    Row("CLIENT|KILL <ip:port | [ID client-id] [TYPE type] [USER username]"
        " [ADDR ip:port] [LADDR ip:port] [SKIPME yes/no] [MAXAGE maxage]>",
        kill, -3, "admin noscript loading stale @connection", None,
        "connection", "2.4.0", "O(N) where N is the number of connections",
        "Closes the connections that match."),
    Row("CLIENT|LIST [TYPE <NORMAL | MASTER | REPLICA | PUBSUB>] [ID client-id"
        " [client-id ...]]",
        list_, -2, "admin noscript loading stale @connection", None,
        "connection", "2.4.0", "O(N) where N is the number of connections",
        "Describes the connections, one per line.",
        tips="nondeterministic_output"),
    Row("CLIENT|NO-EVICT <ON | OFF>",
        no_evict, 3, "admin noscript loading stale @connection", None,
        "connection", "7.0.0", "O(1)", "Sets the connection's no-evict flag."),
    Row("CLIENT|NO-TOUCH <ON | OFF>",
        no_touch, 3, "noscript loading stale @connection", None,
        "connection", "7.2.0", "O(1)", "Sets the connection's no-touch flag."),
    Row("CLIENT|PAUSE timeout [WRITE | ALL]",
        pause, -3, "admin noscript loading stale @connection", None,
        "connection", "3.0.0", "O(N) where N is the number of connections",
        "Suspends all commands, or only writes, for some milliseconds."),
    Row("CLIENT|REPLY <ON | OFF | SKIP>",
        reply, 3, "noscript loading stale @connection", None,
        "connection", "3.2.0", "O(1)",
        "Turns replies on or off, or skips the next one."),
    Row("CLIENT|SETINFO <LIB-NAME libname | LIB-VER libver>",
        setinfo, 4, "noscript loading stale @connection", None,
        "connection", "7.2.0", "O(1)", "Records the client library's name or version.",
        tips="request_policy:all_nodes response_policy:all_succeeded"),
    Row("CLIENT|SETNAME connection-name",
        setname, 3, "noscript loading stale @connection", None,
        "connection", "2.6.9", "O(1)", "Names the connection.",
        tips="request_policy:all_nodes response_policy:all_succeeded"),
    Row("CLIENT|UNBLOCK client-id [TIMEOUT | ERROR]",
        unblock, -3, "admin noscript loading stale @connection", None,
        "connection", "5.0.0", "O(log N) where N is the number of connections",
        "Unblocks another connection, with a timeout or an error."),
    Row("CLIENT|UNPAUSE",
        unpause, 2, "admin noscript loading stale @connection", None,
        "connection", "6.2.0", "O(N) where N is the number of connections",
        "Ends CLIENT PAUSE."),
    Row("ECHO message",
        echo, 2, "loading stale fast @connection", None,
        "connection", "1.0.0", "O(1)", "Returns its argument."),
    Row("HELLO [protover [AUTH username password] [SETNAME clientname]]",
        hello, -1, "noscript loading stale fast no_auth allow_busy @connection", None,
        "connection", "6.0.0", "O(1)",
        "Chooses the protocol, and can authenticate and name the connection."),
    Row("PING [message]",
        ping, -1, "fast @connection", None,
        "connection", "1.0.0", "O(1)", "Returns PONG, or its argument.",
        tips="request_policy:all_shards response_policy:all_succeeded"),
    Row("QUIT",
        quit_, -1,
        "noscript loading stale fast no_auth allow_busy immediate @connection", None,
        "connection", "1.0.0", "O(1)", "Closes the connection.",
        deprecated=("7.2.0", "just closing the connection")),
    Row("RESET",
        reset, 1,
        "noscript loading stale fast no_auth allow_busy immediate @connection", None,
        "connection", "6.2.0", "O(1)", "Resets the connection to its initial state."),
    Row("SELECT index",
        select, 2, "loading stale fast @connection", None,
        "connection", "1.0.0", "O(1)", "Switches the connection to a database."),
)  # fmt: skip

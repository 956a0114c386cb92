"""Server administration commands.

INFO, TIME, DBSIZE, OBJECT, MONITOR, SHUTDOWN, LOLWUT, and MODULE, which lists none.

SAVE, BGSAVE and BGREWRITEAOF start a checkpoint ahead of schedule, and LASTSAVE reports
the last one. Acknowledged writes are already in the journal; a checkpoint only shortens
recovery and frees the journal's disk space. It therefore stands in for both Redis's RDB
and AOF files.

REPLICAOF, ROLE, WAIT, WAITAOF and FAILOVER reply as a master without replicas does.
Only WAITAOF has something to wait for: the fsync.

DEBUG has the subcommands that test suites written for Redis use between their steps.
``enable-debug-command`` allows it for no client, all clients, or (by default) local
ones. No subcommand reads other files, crashes the server or loses data.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from felixresp.commands.args import Args, timeout
from felixresp.commands.context import (
    After,
    Answer,
    Checkpoint,
    Commit,
    Context,
    Monitor,
    Outcome,
    Reload,
    Save,
    Shutdown,
    Sleep,
    TimedReply,
)
from felixresp.commands.error_texts import (
    BAD_RELOAD_OPTION,
    DEBUG_NOT_ALLOWED,
    LOCAL_NOT_DURABLE,
    MONITOR_IN_MULTI,
    NO_FAILOVER,
    NO_REPLICAS,
    NO_REPLICATION,
    NO_SHUTDOWN,
    NOT_LFU,
    NUMLOCAL_OUT_OF_RANGE,
    SAVE_IN_PROGRESS,
    SYNTAX,
    CommandError,
    bad_subcommand,
)
from felixresp.commands.ports import is_local
from felixresp.protocol.reply import OK, Error, Reply, Simple, Verbatim

_ON_REQUEST = ("commandstats", "latencystats")  # Not in a plain INFO.
_SHUTDOWN_OPTIONS = frozenset((b"NOSAVE", b"SAVE", b"NOW", b"FORCE"))

_OBJECT_HELP = (
    b"OBJECT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    b"ENCODING <key>",
    b"    Return the kind of internal representation used in order to store the value",
    b"    associated with a <key>.",
    b"FREQ <key>",
    b"    Return the access frequency index of the <key>. The returned integer is",
    b"    proportional to the logarithm of the recent access frequency of the key.",
    b"IDLETIME <key>",
    b"    Return the idle time of the <key>, that is the approximated number of",
    b"    seconds elapsed since the last access to the key.",
    b"REFCOUNT <key>",
    b"    Return the number of references of the value associated with the specified",
    b"    <key>.",
    b"HELP",
    b"    Print this help.",
)
_MODULE_HELP = (
    b"MODULE <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    b"LIST",
    b"    Return a list of loaded modules.",
    b"HELP",
    b"    Print this help.",
)
_SAVING = Simple(b"Background saving started")
_SAVING_LATER = Simple(b"Background saving scheduled")
_REWRITING = Simple(b"Background append only file rewriting started")
_REWRITING_LATER = Simple(b"Background append only file rewriting scheduled")
_SLEEP_MAX_S = 3600.0
_RELOAD_OPTIONS = frozenset((b"MERGE", b"NOFLUSH", b"NOSAVE"))
_DEBUG_HELP = (
    b"DEBUG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    b"ERROR <string>",
    b"    Answer with this error.",
    b"LOADAOF",
    b"    As RELOAD.",
    b"RELOAD [option ...]",
    b"    Store everything, forget it, and load it again; connections stay.",
    b"    MERGE, NOFLUSH and NOSAVE are taken and change nothing.",
    b"SET-ACTIVE-EXPIRE <0|1>",
    b"    With 0 an expired key is deleted only when somebody asks for it.",
    b"SLEEP <seconds>",
    b"    Stop the whole server for so long. Decimals allowed.",
    b"HELP",
    b"    Print this help.",
)


def info(ctx: Context, args: Args) -> Reply:
    """INFO [section [section ...]]"""
    return show_sections(ctx.server.info(ctx.client.port_kind), args)


def show_sections(
    sections: Mapping[str, Callable[[], Mapping[str, object]]], args: Args
) -> Reply:
    """Format the sections that INFO's arguments select."""
    wanted = {arg.decode("latin-1").lower() for arg in args.rest()}
    everything = not wanted.isdisjoint(("all", "everything"))
    default = everything or not wanted or "default" in wanted
    parts = []
    for section, fields in sections.items():
        name = section.lower()
        shown = everything if name in _ON_REQUEST else default
        if shown or name in wanted:
            lines = "".join(f"{name}:{value}\r\n" for name, value in fields().items())
            parts.append(f"# {section}\r\n{lines}")
    return Verbatim("\r\n".join(parts).encode("utf-8", "surrogateescape"))


def time(ctx: Context, _args: Args) -> Reply:
    """TIME"""
    seconds, us = divmod(ctx.wall_us, 1_000_000)
    return [b"%d" % seconds, b"%d" % us]


def dbsize(ctx: Context, _args: Args) -> Reply:
    """DBSIZE"""
    return ctx.keyspace.size(ctx.client.db)


def object_encoding(ctx: Context, args: Args) -> Reply:
    """OBJECT ENCODING key"""
    value = ctx.keyspace.read(ctx.client.db, args.bytes())
    return None if value is None else value.encoding()


def object_freq(ctx: Context, args: Args) -> Reply:
    """OBJECT FREQ key"""
    if ctx.keyspace.read(ctx.client.db, args.bytes()) is None:
        return None
    raise CommandError(NOT_LFU)


def object_idletime(ctx: Context, args: Args) -> Reply:
    """OBJECT IDLETIME key"""
    value = ctx.keyspace.read(ctx.client.db, args.bytes())
    return None if value is None else max(ctx.now_ms - value.used_ms, 0) // 1000


def object_refcount(ctx: Context, args: Args) -> Reply:
    """OBJECT REFCOUNT key"""
    return None if ctx.keyspace.read(ctx.client.db, args.bytes()) is None else 1


def object_help(_ctx: Context, _args: Args) -> Reply:
    """OBJECT HELP"""
    return _lines(_OBJECT_HELP)


def monitor(ctx: Context, _args: Args) -> Answer:
    """MONITOR"""
    if ctx.in_multi:
        raise CommandError(MONITOR_IN_MULTI)
    return Outcome(OK, (Monitor(),))


def shutdown(_ctx: Context, args: Args) -> Answer:
    """SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] [ABORT]"""
    options = {arg.upper() for arg in args.rest()}
    if options == {b"ABORT"}:
        raise CommandError(NO_SHUTDOWN)
    if options - _SHUTDOWN_OPTIONS or options >= {b"NOSAVE", b"SAVE"}:
        raise CommandError(SYNTAX)
    return Outcome(OK, (Shutdown(),))


def lolwut(ctx: Context, _args: Args) -> Reply:
    """LOLWUT [VERSION version]"""
    version = ctx.server.info(ctx.client.port_kind)["Server"]()["redis_version"]
    return Verbatim(f"Redis ver. {version}\n".encode())


def container(_ctx: Context, _args: Args) -> Reply:
    """The handler of a command with only subcommands; its arity prevents calls."""
    raise CommandError(SYNTAX)


def module_help(_ctx: Context, _args: Args) -> Reply:
    """MODULE HELP"""
    return _lines(_MODULE_HELP)


def module_list(_ctx: Context, _args: Args) -> Reply:
    """MODULE LIST"""
    return []


def _lines(text: Sequence[bytes]) -> Reply:
    return [Simple(line) for line in text]


def save(_ctx: Context, _args: Args) -> Answer:
    """SAVE"""
    return Outcome(OK, (After(Save()),))


def backup(ctx: Context, args: Args) -> Answer:
    """BACKUP <START | READ>"""
    arg = args.token()
    if arg == b"READ":
        return ctx.server.backups.read(ctx.client.id, ctx.now_ms)
    if arg != b"START":
        raise CommandError(SYNTAX)
    ctx.server.backups.begin(ctx.client.id, ctx.now_ms)
    return Outcome(OK, (Checkpoint(),))


def bgsave(ctx: Context, args: Args) -> Answer:
    """BGSAVE [SCHEDULE]"""
    if args and (args.token() != b"SCHEDULE" or args):
        raise CommandError(SYNTAX)
    if ctx.server.saving:
        raise CommandError(SAVE_IN_PROGRESS)
    return Outcome(_SAVING_LATER if ctx.in_multi else _SAVING, (Checkpoint(),))


def bgrewriteaof(ctx: Context, _args: Args) -> Answer:
    """BGREWRITEAOF"""
    later = ctx.in_multi or ctx.server.saving
    return Outcome(_REWRITING_LATER if later else _REWRITING, (Checkpoint(),))


def lastsave(ctx: Context, _args: Args) -> Reply:
    """LASTSAVE"""
    return ctx.server.saved_s


def debug(ctx: Context, args: Args) -> Answer:
    """DEBUG <ERROR text | LOADAOF | RELOAD [option [option ...]] | SET-ACTIVE-EXPIRE active | SLEEP seconds | HELP>"""  # noqa: E501
    if not _is_allowed(ctx):
        raise CommandError(DEBUG_NOT_ALLOWED)
    arg = args.bytes()
    match arg.upper(), args.remaining():
        case b"HELP", 0:
            return [Simple(line) for line in _DEBUG_HELP]
        case b"ERROR", 1:
            return Error(b" ".join(args.bytes().splitlines()) or b"ERR")
        case b"LOADAOF", 0:
            return Outcome(OK, (After(Reload()),))
        case b"RELOAD", _:
            if not {option.upper() for option in args.rest()} <= _RELOAD_OPTIONS:
                raise CommandError(BAD_RELOAD_OPTION)
            return Outcome(OK, (After(Reload()),))
        case b"SET-ACTIVE-EXPIRE", 1:
            ctx.server.active_expiry = args.bytes() != b"0"
            return OK
        case b"SLEEP", 1:
            return Outcome(OK, (After(Sleep(_seconds(args.bytes()))),))
        case _:
            raise bad_subcommand(b"debug", arg)  # noqa: EM101


def _is_allowed(ctx: Context) -> bool:
    policy = ctx.settings.enable_debug_command
    return policy == "yes" or (policy == "local" and is_local(ctx.client.address))


def _seconds(arg: bytes) -> float:
    """Parse DEBUG SLEEP's duration. As in Redis, an invalid number is 0."""
    with suppress(ValueError):
        return min(max(0.0, float(arg)), _SLEEP_MAX_S)  # In this order nan is 0.
    return 0.0


def replicaof(_ctx: Context, args: Args) -> Reply:
    """REPLICAOF <host port | NO ONE>"""
    if [args.token(), args.token()] != [b"NO", b"ONE"]:
        raise CommandError(NO_REPLICATION)
    return OK


def role(_ctx: Context, _args: Args) -> Reply:
    """ROLE"""
    return [b"master", 0, []]


def wait(ctx: Context, args: Args) -> Answer:
    """WAIT numreplicas timeout"""
    args.int()
    timeout_ms = timeout(args, ctx.now_ms)
    if not timeout_ms or ctx.in_multi:
        return 0
    return Outcome(0, (After(TimedReply(timeout_ms, 0, late=0)),))


def waitaof(ctx: Context, args: Args) -> Answer:
    """WAITAOF numlocal numreplicas timeout"""
    local = args.int()
    if local not in (0, 1):
        raise CommandError(NUMLOCAL_OUT_OF_RANGE)
    args.int()
    timeout_ms = timeout(args, ctx.now_ms)
    if ctx.settings.durability == "none":
        if local:
            raise CommandError(LOCAL_NOT_DURABLE)
        return [0, 0]
    if not timeout_ms or ctx.in_multi:
        return Outcome([1, 0], (After(Commit()),))
    timed = TimedReply(timeout_ms, [1, 0], late=[0, 0], commit=True)
    return Outcome([1, 0], (After(timed),))


def failover(_ctx: Context, args: Args) -> Reply:
    """FAILOVER [TO host port [FORCE]] [ABORT] [TIMEOUT milliseconds]"""
    while args:
        match args.token():
            case b"TO":
                args.bytes()
                args.int()
            case b"TIMEOUT":
                args.int()
            case b"ABORT" if len(args.argv) == 2:
                raise CommandError(NO_FAILOVER)
            case b"FORCE":
                pass
            case _:
                raise CommandError(SYNTAX)
    raise CommandError(NO_REPLICAS)

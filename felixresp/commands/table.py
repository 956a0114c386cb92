"""The command table: one row per command.

A test compares name, arity, flags, key positions and ACL categories with COMMAND INFO
on real Redis servers. The categories that follow from the flags (@read, @write, @fast,
@slow, @blocking, @admin, @dangerous) are not repeated in the rows. ``consume`` and
``manage`` are felixresp's own: exactly the commands that name a group are in one of
them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from felixresp.commands.clients import caching, clients, pubsub, transactions
from felixresp.commands.command import (
    Command,
    Flags,
    Keys,
    keys,
    keys_after,
    keys_counted,
)
from felixresp.commands.context import Handler
from felixresp.commands.groups import (
    pending,
    xdlq,
    xgroup,
    xgroup_reports,
    xoverview,
    xpoll,
)
from felixresp.commands.keys import (
    bitfields,
    bits,
    comparisons,
    generic,
    increx,
    lcs,
    strings,
)
from felixresp.commands.operations import (
    admin,
    cluster,
    latency,
    memory,
    settings,
    slowlog,
)
from felixresp.commands.operations.introspection import Introspection
from felixresp.commands.scripts import scripts
from felixresp.commands.streams import entries, idempotence, reading, xinfo
from felixresp.commands.users import acl

# ruff: noqa: E501 (a row is one line)


Row = tuple[str, int, Flags, Keys | None, str, Handler]

# fmt: off
_CATEGORIES = (  # In COMMAND INFO's order.
    "keyspace", "read", "write", "string", "bitmap", "stream", "pubsub", "admin", "fast", "slow", "blocking",
    "dangerous", "connection", "transaction", "scripting", "consume", "manage",
)
# fmt: on

COMMANDS: dict[bytes, Command] = {}
_about = Introspection(COMMANDS)  # COMMAND's handlers read the table itself.
_scripting = scripts.Scripting(COMMANDS)

NONE, R, W = Flags.NONE, Flags.READONLY, Flags.WRITE
OOM, FAST, BLOCK, MOVABLE = Flags.DENYOOM, Flags.FAST, Flags.BLOCKING, Flags.MOVABLEKEYS
STALE, NO_SCRIPT, ADMIN = Flags.STALE, Flags.NOSCRIPT, Flags.ADMIN
BUSY, NO_SLOWLOG = Flags.ALLOW_BUSY, Flags.SKIP_SLOWLOG
NOW, NOT_IN_MULTI = Flags.IMMEDIATE, Flags.NO_MULTI
NO_LOADING = Flags.NO_ASYNC_LOADING
ANY = Flags.LOADING | STALE  # Allowed at any time.
CLIENT = ANY | NO_SCRIPT
MULTI = CLIENT | FAST | BUSY
SUB, PUB = CLIENT | Flags.PUBSUB, ANY | Flags.PUBSUB
AUTH = MULTI | Flags.NO_AUTH
SCRIPT = NO_SCRIPT | STALE | MOVABLE | Flags.SKIP_MONITOR | Flags.NO_MANDATORY_KEYS

# fmt: off
_ROWS: Sequence[Row] = (
    # Name, arity, flags, keys, extra categories, handler.
    ("AUTH",                   -2, AUTH,                      None,                         "connection",           clients.auth),
    ("CLIENT",                 -2, NONE,                      None,                         "",                     admin.container),
    ("CLIENT|CACHING",          3, CLIENT,                    None,                         "connection",           caching.caching),
    ("CLIENT|GETNAME",          2, CLIENT,                    None,                         "connection",           clients.getname),
    ("CLIENT|GETREDIR",         2, CLIENT,                    None,                         "connection",           caching.getredir),
    ("CLIENT|HELP",             2, ANY,                       None,                         "connection",           clients.help_),
    ("CLIENT|ID",               2, CLIENT,                    None,                         "connection",           clients.id_),
    ("CLIENT|INFO",             2, CLIENT,                    None,                         "connection",           clients.info),
    ("CLIENT|KILL",            -3, CLIENT | ADMIN,            None,                         "connection",           clients.kill),
    ("CLIENT|LIST",            -2, CLIENT | ADMIN,            None,                         "connection",           clients.list_),
    ("CLIENT|NO-EVICT",         3, CLIENT | ADMIN,            None,                         "connection",           clients.no_evict),
    ("CLIENT|NO-TOUCH",         3, CLIENT,                    None,                         "connection",           clients.no_touch),
    ("CLIENT|PAUSE",           -3, CLIENT | ADMIN,            None,                         "connection",           clients.pause),
    ("CLIENT|REPLY",            3, CLIENT,                    None,                         "connection",           clients.reply),
    ("CLIENT|SETINFO",          4, CLIENT,                    None,                         "connection",           clients.setinfo),
    ("CLIENT|SETNAME",          3, CLIENT,                    None,                         "connection",           clients.setname),
    ("CLIENT|TRACKING",        -3, CLIENT,                    None,                         "connection",           caching.tracking),
    ("CLIENT|TRACKINGINFO",     2, CLIENT,                    None,                         "connection",           caching.trackinginfo),
    ("CLIENT|UNBLOCK",         -3, CLIENT | ADMIN,            None,                         "connection",           clients.unblock),
    ("CLIENT|UNPAUSE",          2, CLIENT | ADMIN,            None,                         "connection",           clients.unpause),
    ("ECHO",                    2, ANY | FAST,                None,                         "connection",           clients.echo),
    ("HELLO",                  -1, AUTH,                      None,                         "connection",           clients.hello),
    ("PING",                   -1, FAST,                      None,                         "connection",           clients.ping),
    ("QUIT",                   -1, AUTH | NOW,                None,                         "connection",           clients.quit_),
    ("RESET",                   1, AUTH | NOW,                None,                         "connection",           clients.reset),
    ("SELECT",                  2, ANY | FAST,                None,                         "connection",           clients.select),

    ("COPY",                   -3, W | OOM,                   keys(1, 2, 1, "RO access", "OW update"), "keyspace",  generic.copy),
    ("DEL",                    -2, W,                         keys(1, -1, 1, "RM delete"),  "keyspace",             generic.delete),
    ("DUMP",                    2, R,                         keys(1, 1, 1, "RO access"),   "keyspace",             generic.dump),
    ("EXISTS",                 -2, R | FAST,                  keys(1, -1, 1, "RO"),         "keyspace",             generic.exists),
    ("EXPIRE",                 -3, W | FAST,                  keys(1, 1, 1, "RW update"),   "keyspace",             generic.expire),
    ("EXPIREAT",               -3, W | FAST,                  keys(1, 1, 1, "RW update"),   "keyspace",             generic.expireat),
    ("EXPIRETIME",              2, R | FAST,                  keys(1, 1, 1, "RO access"),   "keyspace",             generic.expiretime),
    ("FLUSHALL",               -1, W,                         None,                         "keyspace dangerous",   generic.flushall),
    ("FLUSHDB",                -1, W,                         None,                         "keyspace dangerous",   generic.flushdb),
    ("KEYS",                    2, R,                         None,                         "keyspace dangerous",   generic.keys),
    ("MOVE",                    3, W | FAST,                  keys(1, 1, 1, "RW access update"), "keyspace",        generic.move),
    ("PERSIST",                 2, W | FAST,                  keys(1, 1, 1, "RW update"),   "keyspace",             generic.persist),
    ("PEXPIRE",                -3, W | FAST,                  keys(1, 1, 1, "RW update"),   "keyspace",             generic.pexpire),
    ("PEXPIREAT",              -3, W | FAST,                  keys(1, 1, 1, "RW update"),   "keyspace",             generic.pexpireat),
    ("PEXPIRETIME",             2, R | FAST,                  keys(1, 1, 1, "RO access"),   "keyspace",             generic.pexpiretime),
    ("PTTL",                    2, R | FAST,                  keys(1, 1, 1, "RO access"),   "keyspace",             generic.pttl),
    ("RANDOMKEY",               1, R,                         None,                         "keyspace",             generic.randomkey),
    ("RENAME",                  3, W,                         keys(1, 2, 1, "RW access delete", "OW update"), "keyspace", generic.rename),
    ("RENAMENX",                3, W | FAST,                  keys(1, 2, 1, "RW access delete", "OW insert"), "keyspace", generic.renamenx),
    ("RESTORE",                -4, W | OOM,                   keys(1, 1, 1, "OW update"),   "keyspace dangerous",   generic.restore),
    ("SCAN",                   -2, R,                         None,                         "keyspace",             generic.scan),
    ("SWAPDB",                  3, W | FAST,                  None,                         "keyspace dangerous",   generic.swapdb),
    ("TOUCH",                  -2, R | FAST,                  keys(1, -1, 1, "RO"),         "keyspace",             generic.touch),
    ("TTL",                     2, R | FAST,                  keys(1, 1, 1, "RO access"),   "keyspace",             generic.ttl),
    ("TYPE",                    2, R | FAST,                  keys(1, 1, 1, "RO"),          "keyspace",             generic.type_),
    ("UNLINK",                 -2, W | FAST,                  keys(1, -1, 1, "RM delete"),  "keyspace",             generic.unlink),

    ("APPEND",                  3, W | OOM | FAST,            keys(1, 1, 1, "RW insert"),   "string",               strings.append),
    ("DECR",                    2, W | OOM | FAST,            keys(1, 1, 1, "RW access update"), "string",          strings.decr),
    ("DECRBY",                  3, W | OOM | FAST,            keys(1, 1, 1, "RW access update"), "string",          strings.decrby),
    ("DELEX",                  -2, W | FAST,                  keys(1, 1, 1, "RW delete variable_flags"), "string",  comparisons.delex),
    ("DIGEST",                  2, R | FAST,                  keys(1, 1, 1, "RO access"),   "string",               comparisons.digest),
    ("GET",                     2, R | FAST,                  keys(1, 1, 1, "RO access"),   "string",               strings.get),
    ("GETDEL",                  2, W | FAST,                  keys(1, 1, 1, "RW access delete"), "string",          strings.getdel),
    ("GETEX",                  -2, W | FAST,                  keys(1, 1, 1, "RW access update"), "string",          strings.getex),
    ("GETRANGE",                4, R,                         keys(1, 1, 1, "RO access"),   "string",               strings.getrange),
    ("GETSET",                  3, W | OOM | FAST,            keys(1, 1, 1, "RW access update"), "string",          strings.getset),
    ("INCR",                    2, W | OOM | FAST,            keys(1, 1, 1, "RW access update"), "string",          strings.incr),
    ("INCRBY",                  3, W | OOM | FAST,            keys(1, 1, 1, "RW access update"), "string",          strings.incrby),
    ("INCRBYFLOAT",             3, W | OOM | FAST,            keys(1, 1, 1, "RW access update"), "string",          strings.incrbyfloat),
    ("INCREX",                 -2, W | OOM | FAST,            keys(1, 1, 1, "RW access update"), "string",          increx.increx),
    ("LCS",                    -3, R,                         keys(1, 2, 1, "RO access"),   "string",               lcs.lcs),
    ("MGET",                   -2, R | FAST,                  keys(1, -1, 1, "RO access"),  "string",               strings.mget),
    ("MSET",                   -3, W | OOM,                   keys(1, -1, 2, "OW update"),  "string",               strings.mset),
    ("MSETEX",                 -4, W | OOM | MOVABLE,         keys_counted(1, "OW update", 2), "string",            strings.msetex),
    ("MSETNX",                 -3, W | OOM,                   keys(1, -1, 2, "OW insert"),  "string",               strings.msetnx),
    ("PSETEX",                  4, W | OOM,                   keys(1, 1, 1, "OW update"),   "string",               strings.psetex),
    ("SET",                    -3, W | OOM,                   keys(1, 1, 1, "RW access update variable_flags"), "string", strings.set_),
    ("SETEX",                   4, W | OOM,                   keys(1, 1, 1, "OW update"),   "string",               strings.setex),
    ("SETNX",                   3, W | OOM | FAST,            keys(1, 1, 1, "OW insert"),   "string",               strings.setnx),
    ("SETRANGE",                4, W | OOM,                   keys(1, 1, 1, "RW update"),   "string",               strings.setrange),
    ("STRLEN",                  2, R | FAST,                  keys(1, 1, 1, "RO"),          "string",               strings.strlen),
    ("SUBSTR",                  4, R,                         keys(1, 1, 1, "RO access"),   "string",               strings.substr),

    ("BITCOUNT",               -2, R,                         keys(1, 1, 1, "RO access"),   "bitmap",               bits.bitcount),
    ("BITFIELD",               -2, W | OOM,                   keys(1, 1, 1, "RW access update variable_flags"), "bitmap", bitfields.bitfield),
    ("BITFIELD_RO",            -2, R | FAST,                  keys(1, 1, 1, "RO access"),   "bitmap",               bitfields.bitfield_ro),
    ("BITOP",                  -4, W | OOM,                   keys(2, -1, 1, "OW update", "RO access"), "bitmap",   bits.bitop),
    ("BITPOS",                 -3, R,                         keys(1, 1, 1, "RO access"),   "bitmap",               bits.bitpos),
    ("GETBIT",                  3, R | FAST,                  keys(1, 1, 1, "RO access"),   "bitmap",               bitfields.getbit),
    ("SETBIT",                  4, W | OOM,                   keys(1, 1, 1, "RW access update"), "bitmap",          bitfields.setbit),

    ("EVAL",                   -3, SCRIPT,                    keys_counted(2, "RW access update"), "scripting",     _scripting.eval_),
    ("EVALSHA",                -3, SCRIPT,                    keys_counted(2, "RW access update"), "scripting",     _scripting.evalsha),
    ("EVALSHA_RO",             -3, R | SCRIPT,                keys_counted(2, "RO access"), "scripting",            _scripting.evalsha_ro),
    ("EVAL_RO",                -3, R | SCRIPT,                keys_counted(2, "RO access"), "scripting",            _scripting.eval_ro),
    ("FUNCTION",               -2, NONE,                      None,                         "",                     admin.container),
    ("FUNCTION|FLUSH",         -2, W | NO_SCRIPT,             None,                         "scripting",            scripts.function_flush),
    ("FUNCTION|HELP",           2, ANY,                       None,                         "scripting",            scripts.function_help),
    ("FUNCTION|LIST",          -2, NO_SCRIPT,                 None,                         "scripting",            scripts.function_list),
    ("SCRIPT",                 -2, NONE,                      None,                         "",                     admin.container),
    ("SCRIPT|EXISTS",          -3, NO_SCRIPT,                 None,                         "scripting",            scripts.exists),
    ("SCRIPT|FLUSH",           -2, NO_SCRIPT,                 None,                         "scripting",            scripts.flush),
    ("SCRIPT|HELP",             2, ANY,                       None,                         "scripting",            scripts.script_help),
    ("SCRIPT|KILL",             2, NO_SCRIPT | BUSY,          None,                         "scripting",            scripts.kill),
    ("SCRIPT|LOAD",             3, NO_SCRIPT | STALE,         None,                         "scripting",            scripts.load),

    ("XADD",                   -5, W | OOM | FAST,            keys(1, 1, 1, "RW update"),   "stream",               entries.xadd),
    ("XCFGSET",                -2, W | FAST,                  keys(1, 1, 1, "RW update"),   "stream",               idempotence.xcfgset),
    ("XDELEX",                 -5, W | FAST,                  keys(1, 1, 1, "RW delete"),   "stream",               entries.xdelex),
    ("XDEL",                   -3, W | FAST,                  keys(1, 1, 1, "RW delete"),   "stream",               entries.xdel),
    ("XIDMPRECORD",             5, W | OOM | FAST,            keys(1, 1, 1, "RW update"),   "stream",               idempotence.xidmprecord),
    ("XLEN",                    2, R | FAST,                  keys(1, 1, 1, "RO"),          "stream",               entries.xlen),
    ("XRANGE",                 -4, R,                         keys(1, 1, 1, "RO access"),   "stream",               entries.xrange),
    ("XREAD",                  -4, R | BLOCK | MOVABLE,       keys_after(b"STREAMS", 1, "RO access"), "stream",     reading.xread),
    ("XREVRANGE",              -4, R,                         keys(1, 1, 1, "RO access"),   "stream",               entries.xrevrange),
    ("XSETID",                 -3, W | OOM | FAST,            keys(1, 1, 1, "RW update"),   "stream",               entries.xsetid),
    ("XTRIM",                  -4, W,                         keys(1, 1, 1, "RW delete"),   "stream",               entries.xtrim),
    ("XACK",                   -4, W | FAST,                  keys(1, 1, 1, "RW update"),   "stream consume",       pending.xack),
    ("XAUTOCLAIM",             -6, W | FAST,                  keys(1, 1, 1, "RW delete"),   "stream consume",       pending.xautoclaim),
    ("XCLAIM",                 -6, W | FAST,                  keys(1, 1, 1, "RW update"),   "stream consume",       pending.xclaim),
    ("XOVERVIEW",              -1, R,                         None,                         "stream consume",       xoverview.xoverview),
    ("XPENDING",               -3, R,                         keys(1, 1, 1, "RO access"),   "stream consume",       pending.xpending),
    ("XREADGROUP",             -7, W | BLOCK | MOVABLE,       keys_after(b"STREAMS", 4, "RO access"), "stream consume", reading.xreadgroup),
    ("XPOLL",                  -4, W | BLOCK,                 keys(1, 1, 1, "RO access"),   "stream consume",       xpoll.xpoll),
    ("XACKDEL",                -6, W | FAST,                  keys(1, 1, 1, "RW update delete"), "stream manage",   entries.xackdel),
    ("XNACK",                  -7, W | FAST,                  keys(1, 1, 1, "RW update"),   "stream consume",       pending.xnack),
    ("XEXTEND",                -7, W | FAST,                  keys(1, 1, 1, "RW update"),   "stream consume",       pending.xextend),
    ("XEXPLAIN",               -3, R,                         keys(1, 1, 1, "RO access"),   "stream consume",       xgroup.xexplain),
    ("XGROUP",                 -2, NONE,                      None,                         "",                     admin.container),
    ("XGROUP|CLAIMS",          -5, R,                         keys(2, 2, 1, "RO access"),   "stream consume",       xgroup_reports.claims),
    ("XGROUP|CONFIG",          -5, W,                         keys(3, 3, 1, "RW update"),   "stream manage",        xgroup.config),
    ("XGROUP|CREATE",          -5, W | OOM,                   keys(2, 2, 1, "RW insert"),   "stream manage",        xgroup.create),
    ("XGROUP|CREATECONSUMER",   5, W | OOM,                   keys(2, 2, 1, "RW insert"),   "stream consume",       xgroup.createconsumer),
    ("XGROUP|DELCONSUMER",      5, W,                         keys(2, 2, 1, "RW delete"),   "stream consume",       xgroup.delconsumer),
    ("XGROUP|DESCRIBE",         4, R,                         keys(2, 2, 1, "RO access"),   "stream consume",       xgroup.describe),
    ("XGROUP|DESTROY",          4, W,                         keys(2, 2, 1, "RW delete"),   "stream manage",        xgroup.destroy),
    ("XGROUP|HELP",             2, ANY,                       None,                         "stream",               xgroup.help_),
    ("XGROUP|HOUR",             4, R,                         keys(2, 2, 1, "RO access"),   "stream consume",       xgroup_reports.hour),
    ("XGROUP|PAUSE",            4, W,                         keys(2, 2, 1, "RW update"),   "stream manage",        xgroup.pause),
    ("XGROUP|RESUME",           4, W,                         keys(2, 2, 1, "RW update"),   "stream manage",        xgroup.resume),
    ("XGROUP|SEEK",            -5, W,                         keys(2, 2, 1, "RW update"),   "stream manage",        xgroup.seek),
    ("XGROUP|SETID",           -5, W,                         keys(2, 2, 1, "RW update"),   "stream manage",        xgroup.setid),
    ("XGROUP|WORKERS",         -4, R,                         keys(2, 2, 1, "RO access"),   "stream consume",       xgroup_reports.workers),
    ("XINFO",                  -2, NONE,                      None,                         "",                     admin.container),
    ("XINFO|CONSUMERS",         4, R,                         keys(2, 2, 1, "RO access"),   "stream consume",       xinfo.consumers),
    ("XINFO|GROUPS",            3, R,                         keys(2, 2, 1, "RO access"),   "stream",               xinfo.groups),
    ("XINFO|HELP",              2, ANY,                       None,                         "stream",               xinfo.help_),
    ("XINFO|STREAM",           -3, R,                         keys(2, 2, 1, "RO access"),   "stream",               xinfo.stream),
    ("XDLQ",                   -2, NONE,                      None,                         "",                     admin.container),
    ("XDLQ|DISCARD",           -5, W,                         keys(2, 2, 1, "RW delete"),   "stream manage",        xdlq.discard),
    ("XDLQ|HELP",               2, ANY,                       None,                         "stream",               xdlq.help_),
    ("XDLQ|LEN",                4, R,                         keys(2, 2, 1, "RO"),          "stream consume",       xdlq.len_),
    ("XDLQ|LIST",              -4, R,                         keys(2, 2, 1, "RO access"),   "stream consume",       xdlq.list_),
    ("XDLQ|REASONS",           -4, R,                         keys(2, 2, 1, "RO access"),   "stream consume",       xdlq.reasons),
    ("XDLQ|REDRIVE",           -5, W,                         keys(2, 2, 1, "RW update"),   "stream manage",        xdlq.redrive),
    ("XDLQ|SCAN",              -5, R,                         keys(2, 2, 1, "RO access"),   "stream consume",       xdlq.scan),

    ("DISCARD",                 1, MULTI | NOW,               None,                         "transaction",          transactions.discard),
    ("EXEC",                    1, CLIENT | NOW | NO_SLOWLOG, None,                         "transaction",          transactions.exec_),
    ("MULTI",                   1, MULTI | NOW,               None,                         "transaction",          transactions.multi),
    ("UNWATCH",                 1, MULTI,                     None,                         "transaction",          transactions.unwatch),
    ("WATCH",                  -2, MULTI | NOW,               keys(1, -1, 1, "RO"),         "transaction",          transactions.watch),

    ("PUBLISH",                 3, PUB | FAST,                None,                         "",                     pubsub.publish),
    ("PSUBSCRIBE",             -2, SUB | OOM,                 None,                         "",                     pubsub.psubscribe),
    ("PUBSUB",                 -2, NONE,                      None,                         "",                     admin.container),
    ("PUBSUB|CHANNELS",        -2, PUB,                       None,                         "",                     pubsub.channels),
    ("PUBSUB|HELP",             2, ANY,                       None,                         "",                     pubsub.help_),
    ("PUBSUB|NUMPAT",           2, PUB,                       None,                         "",                     pubsub.numpat),
    ("PUBSUB|NUMSUB",          -2, PUB,                       None,                         "",                     pubsub.numsub),
    ("PUBSUB|SHARDCHANNELS",   -2, PUB,                       None,                         "",                     pubsub.shardchannels),
    ("PUBSUB|SHARDNUMSUB",     -2, PUB,                       None,                         "",                     pubsub.shardnumsub),
    ("PUNSUBSCRIBE",           -1, SUB,                       None,                         "",                     pubsub.punsubscribe),
    ("SPUBLISH",                3, PUB | FAST,                keys(1, 1, 1, "not_key"),     "",                     pubsub.spublish),
    ("SSUBSCRIBE",             -2, SUB | OOM,                 keys(1, -1, 1, "not_key"),    "",                     pubsub.ssubscribe),
    ("SUBSCRIBE",              -2, SUB | OOM,                 None,                         "",                     pubsub.subscribe),
    ("SUNSUBSCRIBE",           -1, SUB,                       keys(1, -1, 1, "not_key"),    "",                     pubsub.sunsubscribe),
    ("UNSUBSCRIBE",            -1, SUB,                       None,                         "",                     pubsub.unsubscribe),

    ("ACL",                    -2, NONE,                      None,                         "",                     admin.container),
    ("ACL|CAT",                -2, CLIENT,                    None,                         "",                     acl.cat),
    ("ACL|DELUSER",            -3, CLIENT | ADMIN,            None,                         "",                     acl.deluser),
    ("ACL|DRYRUN",             -4, CLIENT | ADMIN,            None,                         "",                     acl.dryrun),
    ("ACL|GENPASS",            -2, CLIENT,                    None,                         "",                     acl.genpass),
    ("ACL|GETUSER",             3, CLIENT | ADMIN,            None,                         "",                     acl.getuser),
    ("ACL|HELP",                2, ANY,                       None,                         "",                     acl.help_),
    ("ACL|LIST",                2, CLIENT | ADMIN,            None,                         "",                     acl.list_),
    ("ACL|LOAD",                2, CLIENT | ADMIN,            None,                         "",                     acl.load),
    ("ACL|LOG",                -2, CLIENT | ADMIN,            None,                         "",                     acl.log),
    ("ACL|SAVE",                2, CLIENT | ADMIN,            None,                         "",                     acl.save),
    ("ACL|SETUSER",            -3, CLIENT | ADMIN,            None,                         "",                     acl.setuser),
    ("ACL|USERS",               2, CLIENT | ADMIN,            None,                         "",                     acl.users),
    ("ACL|WHOAMI",              2, CLIENT,                    None,                         "",                     acl.whoami),
    ("ASKING",                  1, FAST,                      None,                         "connection",           cluster.asking),
    ("BACKUP",                  2, ADMIN | NO_SCRIPT | NO_LOADING, None,                    "",                     admin.backup),
    ("BGREWRITEAOF",            1, ADMIN | NO_SCRIPT | NO_LOADING, None,                    "",                     admin.bgrewriteaof),
    ("BGSAVE",                 -1, ADMIN | NO_SCRIPT | NO_LOADING, None,                    "",                     admin.bgsave),
    ("CLUSTER",                -2, NONE,                      None,                         "",                     admin.container),
    ("CLUSTER|COUNTKEYSINSLOT", 3, STALE,                     None,                         "",                     cluster.countkeysinslot),
    ("CLUSTER|GETKEYSINSLOT",   4, STALE,                     None,                         "",                     cluster.getkeysinslot),
    ("CLUSTER|HELP",            2, ANY,                       None,                         "",                     cluster.help_),
    ("CLUSTER|INFO",            2, ANY,                       None,                         "",                     cluster.info),
    ("CLUSTER|KEYSLOT",         3, ANY,                       None,                         "",                     cluster.keyslot),
    ("CLUSTER|LINKS",           2, ANY,                       None,                         "",                     cluster.links),
    ("CLUSTER|MYID",            2, ANY,                       None,                         "",                     cluster.myid),
    ("CLUSTER|NODES",           2, ANY,                       None,                         "",                     cluster.nodes),
    ("CLUSTER|REPLICAS",        3, ANY | ADMIN,               None,                         "",                     cluster.replicas),
    ("CLUSTER|SHARDS",          2, ANY,                       None,                         "",                     cluster.shards),
    ("CLUSTER|SLAVES",          3, ANY | ADMIN,               None,                         "",                     cluster.replicas),
    ("CLUSTER|SLOTS",           2, ANY,                       None,                         "",                     cluster.slots),
    ("COMMAND",                -1, ANY,                       None,                         "connection",           _about.command),
    ("COMMAND|COUNT",           2, ANY,                       None,                         "connection",           _about.count),
    ("COMMAND|DOCS",           -2, ANY,                       None,                         "connection",           _about.docs),
    ("COMMAND|GETKEYS",        -3, ANY,                       None,                         "connection",           _about.getkeys),
    ("COMMAND|GETKEYSANDFLAGS",-3, ANY,                       None,                         "connection",           _about.getkeysandflags),
    ("COMMAND|HELP",            2, ANY,                       None,                         "connection",           _about.help_),
    ("COMMAND|INFO",           -2, ANY,                       None,                         "connection",           _about.info),
    ("COMMAND|LIST",           -2, ANY,                       None,                         "connection",           _about.list_),
    ("CONFIG",                 -2, NONE,                      None,                         "",                     admin.container),
    ("CONFIG|GET",             -3, CLIENT | ADMIN,            None,                         "",                     settings.get),
    ("CONFIG|HELP",             2, ANY,                       None,                         "",                     settings.help_),
    ("CONFIG|RESETSTAT",        2, CLIENT | ADMIN,            None,                         "",                     settings.resetstat),
    ("CONFIG|REWRITE",          2, CLIENT | ADMIN,            None,                         "",                     settings.rewrite),
    ("CONFIG|SET",             -4, CLIENT | ADMIN,            None,                         "",                     settings.set_),
    ("DBSIZE",                  1, R | FAST,                  None,                         "keyspace",             admin.dbsize),
    ("DEBUG",                  -2, CLIENT | ADMIN,            None,                         "",                     admin.debug),
    ("FAILOVER",               -1, ADMIN | NO_SCRIPT | STALE, None,                         "",                     admin.failover),
    ("INFO",                   -1, ANY,                       None,                         "dangerous",            admin.info),
    ("LASTSAVE",                1, ANY | FAST,                None,                         "admin dangerous",      admin.lastsave),
    ("LATENCY",                -2, NONE,                      None,                         "",                     admin.container),
    ("LATENCY|DOCTOR",          2, CLIENT | ADMIN,            None,                         "",                     latency.doctor),
    ("LATENCY|GRAPH",           3, CLIENT | ADMIN,            None,                         "",                     latency.graph),
    ("LATENCY|HELP",            2, ANY,                       None,                         "",                     latency.help_),
    ("LATENCY|HISTOGRAM",      -2, CLIENT | ADMIN,            None,                         "",                     latency.histogram),
    ("LATENCY|HISTORY",         3, CLIENT | ADMIN,            None,                         "",                     latency.history),
    ("LATENCY|LATEST",          2, CLIENT | ADMIN,            None,                         "",                     latency.latest),
    ("LATENCY|RESET",          -2, CLIENT | ADMIN,            None,                         "",                     latency.reset),
    ("LOLWUT",                 -1, R | FAST,                  None,                         "",                     admin.lolwut),
    ("MEMORY",                 -2, NONE,                      None,                         "",                     admin.container),
    ("MEMORY|DOCTOR",           2, NONE,                      None,                         "",                     memory.doctor),
    ("MEMORY|HELP",             2, ANY,                       None,                         "",                     memory.help_),
    ("MEMORY|MALLOC-STATS",     2, NONE,                      None,                         "",                     memory.malloc_stats),
    ("MEMORY|PURGE",            2, NONE,                      None,                         "",                     memory.purge),
    ("MEMORY|STATS",            2, NONE,                      None,                         "",                     memory.stats),
    ("MEMORY|USAGE",           -3, R,                         keys(2, 2, 1, "RO"),          "",                     memory.usage),
    ("MODULE",                 -2, NONE,                      None,                         "",                     admin.container),
    ("MODULE|HELP",             2, ANY,                       None,                         "",                     admin.module_help),
    ("MODULE|LIST",             2, ADMIN | NO_SCRIPT,         None,                         "",                     admin.module_list),
    ("MONITOR",                 1, CLIENT | ADMIN,            None,                         "",                     admin.monitor),
    ("OBJECT",                 -2, NONE,                      None,                         "",                     admin.container),
    ("OBJECT|ENCODING",         3, R,                         keys(2, 2, 1, "RO"),          "keyspace",             admin.object_encoding),
    ("OBJECT|FREQ",             3, R,                         keys(2, 2, 1, "RO"),          "keyspace",             admin.object_freq),
    ("OBJECT|HELP",             2, ANY,                       None,                         "keyspace",             admin.object_help),
    ("OBJECT|IDLETIME",         3, R,                         keys(2, 2, 1, "RO"),          "keyspace",             admin.object_idletime),
    ("OBJECT|REFCOUNT",         3, R,                         keys(2, 2, 1, "RO"),          "keyspace",             admin.object_refcount),
    ("READONLY",                1, ANY | FAST,                None,                         "connection",           cluster.readonly),
    ("READWRITE",               1, ANY | FAST,                None,                         "connection",           cluster.readwrite),
    ("REPLICAOF",               3, ADMIN | NO_SCRIPT | STALE | NO_LOADING, None,            "",                     admin.replicaof),
    ("ROLE",                    1, CLIENT | FAST,             None,                         "admin dangerous",      admin.role),
    ("SAVE",                    1, ADMIN | NO_SCRIPT | NO_LOADING | NOT_IN_MULTI, None,     "",                     admin.save),
    ("SHUTDOWN",               -1, CLIENT | ADMIN | BUSY | NOT_IN_MULTI, None,              "",                     admin.shutdown),
    ("SLAVEOF",                 3, ADMIN | NO_SCRIPT | STALE | NO_LOADING, None,            "",                     admin.replicaof),
    ("SLOWLOG",                -2, NONE,                      None,                         "",                     admin.container),
    ("SLOWLOG|GET",            -2, ANY | ADMIN,               None,                         "",                     slowlog.get),
    ("SLOWLOG|HELP",            2, ANY,                       None,                         "",                     slowlog.help_),
    ("SLOWLOG|LEN",             2, ANY | ADMIN,               None,                         "",                     slowlog.len_),
    ("SLOWLOG|RESET",           2, ANY | ADMIN,               None,                         "",                     slowlog.reset),
    ("TIME",                    1, ANY | FAST,                None,                         "",                     admin.time),
    ("WAIT",                    3, BLOCK,                     None,                         "connection",           admin.wait),
    ("WAITAOF",                 4, BLOCK,                     None,                         "connection",           admin.waitaof),
)
# fmt: on


def _categories(flags: Flags, extra: str) -> tuple[str, ...]:
    found = set(extra.split())
    found.add("fast" if Flags.FAST in flags else "slow")
    for flag, names in (
        (Flags.READONLY, ("read",)),
        (Flags.WRITE, ("write",)),
        (Flags.BLOCKING, ("blocking",)),
        (Flags.ADMIN, ("admin", "dangerous")),
        (Flags.PUBSUB, ("pubsub",)),
    ):
        if flag in flags:
            found.update(names)
    if "scripting" in found:
        found.discard("read")  # In Redis EVAL_RO is not in @read.
    return tuple(name for name in _CATEGORIES if name in found)


def _build(rows: Sequence[Row]) -> Mapping[bytes, Command]:
    """Build the table. A container's row must precede its subcommands."""
    commands: dict[bytes, Command] = {}
    subcommands: dict[bytes, dict[bytes, Command]] = {}
    for name, arity, flags, where, extra, handler in rows:
        full_name = name.lower().encode()
        container, bar, last = full_name.partition(b"|")
        inner = subcommands.setdefault(container, {})
        categories = _categories(flags, extra)
        command = Command(
            full_name, arity, flags, where, categories, handler, {} if bar else inner
        )
        if bar:
            inner[last] = command
        else:
            commands[full_name] = command
    return commands


COMMANDS.update(_build(_ROWS))

"""Error replies, worded exactly as in Redis where it has them; see also acl_texts.

Fixed messages are constants, the others functions. A message's first word is its error
code.
"""

from __future__ import annotations

import os
from collections.abc import Sequence

_SHOWN_MAX = 128


class CommandError(Exception):
    """Ends a command with an error reply."""

    def __init__(self, text: bytes) -> None:
        super().__init__(text)
        self.text = text


# --- any command
SYNTAX = b"ERR syntax error"
NOT_AN_INTEGER = b"ERR value is not an integer or out of range"
NO_SUCH_KEY = b"ERR no such key"
WRONG_TYPE = b"WRONGTYPE Operation against a key holding the wrong kind of value"
NO_AUTH = b"NOAUTH Authentication required."
NO_SPACE = (
    b"MISCONF No space is left for writes. Commands that add data are refused; "
    b"XACK, XDEL, XTRIM and reads go on. See the server's log."
)
OUT_OF_MEMORY = b"OOM command not allowed when used memory > 'maxmemory'."
NO_MEMORY_LEFT = b"OOM The server is out of memory. See its log."
NO_SPACE_AT_ALL = (
    b"MISCONF No space is left for writes. Only reads go on. See the server's log."
)
STORE_AWAY = b"TRYAGAIN The store does not answer; nothing was changed"
NOT_IN_MULTI = b"ERR Command not allowed inside a transaction"

# --- connections
NO_PROTOCOL = b"NOPROTO unsupported protocol version"
PROTOCOL_NOT_AN_INTEGER = b"ERR Protocol version is not an integer or out of range"
HELLO_NO_AUTH = (
    b"NOAUTH HELLO must be called with the client already authenticated, otherwise "
    b"the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the "
    b"client and select the RESP protocol version at the same time"
)
WRONG_PASSWORD = b"WRONGPASS invalid username-password pair or user is disabled."
NO_PASSWORD_SET = (
    b"ERR AUTH <password> called without any password configured for the default "
    b"user. Are you sure your configuration is correct?"
)
BAD_CLIENT_NAME = (
    b"ERR Client names cannot contain spaces, newlines or special characters."
)
DB_OUT_OF_RANGE = b"ERR DB index is out of range"
DB_NOT_A_C_INT = (
    b"ERR value is out of range, value must between -2147483648 and 2147483647"
)
BAD_CLIENT_ID = b"ERR Invalid client ID"
BAD_UNBLOCK_REASON = b"ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"
NO_SUCH_CLIENT = b"ERR No such client"
KILL_ID_NOT_POSITIVE = b"ERR client-id should be greater than 0"
MAXAGE_NOT_AN_INTEGER = b"ERR maxage is not an integer or out of range"
MAXAGE_NOT_POSITIVE = b"ERR maxage should be greater than 0"

# --- transactions
MULTI_NESTED = b"ERR MULTI calls can not be nested"
EXEC_WITHOUT_MULTI = b"ERR EXEC without MULTI"
DISCARD_WITHOUT_MULTI = b"ERR DISCARD without MULTI"
WATCH_IN_MULTI = b"ERR WATCH inside MULTI is not allowed"
EXEC_ABORT = b"EXECABORT Transaction discarded because of previous errors."
MULTI_TOO_LARGE = b"ERR transaction exceeds client-query-buffer-limit"
MONITOR_IN_MULTI = b"ERR MONITOR isn't allowed for DENY BLOCKING client"

# --- pub/sub
TOO_MANY_SUBSCRIPTIONS = b"ERR This connection listens to too many channels"
TOO_MANY_PATTERNS = (
    b"ERR A connection may listen to 1000 patterns, of 65536 bytes together"
)

# --- keys and strings
INVALID_CURSOR = b"ERR invalid cursor"
EXPIRE_NX_WITH_OTHERS = (
    b"ERR NX and XX, GT or LT options at the same time are not compatible"
)
EXPIRE_GT_WITH_LT = b"ERR GT and LT options at the same time are not compatible"
SAME_OBJECT = b"ERR source and destination objects are the same"
INVALID_FIRST_DB = b"ERR invalid first DB index"
INVALID_SECOND_DB = b"ERR invalid second DB index"
BUSY_KEY = b"BUSYKEY Target key name already exists."
BAD_PAYLOAD = b"ERR DUMP payload version or checksum are wrong"
BAD_DATA_FORMAT = b"ERR Bad data format"
BAD_TTL = b"ERR Invalid TTL value, must be >= 0"
BAD_IDLETIME = b"ERR Invalid IDLETIME value, must be >= 0"
BAD_FREQ = b"ERR Invalid FREQ value, must be >= 0 and <= 255"
TOO_LARGE_TO_COPY = (
    b"ERR The value is too large for DUMP and COPY: more than proto-max-bulk-len or "
    b"65536 groups"
)
OFFSET_OUT_OF_RANGE = b"ERR offset is out of range"
STRING_TOO_LONG = b"ERR string exceeds maximum allowed size (proto-max-bulk-len)"
BAD_BIT = b"ERR bit is not an integer or out of range"
BAD_BIT_OFFSET = b"ERR bit offset is not an integer or out of range"
BIT_IS_NEITHER = b"ERR The bit argument must be 1 or 0."
NOT_OF_SEVERAL = b"ERR BITOP NOT must be called with a single source key."
BAD_FIELD_TYPE = (
    b"ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not "
    b"supported but i64 is."
)
BAD_OVERFLOW = b"ERR Invalid OVERFLOW type specified"
FIELDS_READ_ONLY = b"ERR BITFIELD_RO only supports the GET subcommand"
INCREMENT_INFINITE = b"ERR BYFLOAT increment cannot be Infinity"
VALUE_INFINITE = b"ERR value cannot be Infinity"
APPLIED_OVERFLOW = b"ERR applied increment would overflow"
APPLIED_INFINITE = b"ERR applied increment would be Infinity"
BOUNDS_CROSSED = b"ERR LBOUND can't be greater than UBOUND"
ENX_WITHOUT_EXPIRY = b"ERR ENX flag requires an expiration"
BAD_NUMKEYS = b"ERR invalid numkeys value"
PAIRS_MISSING = b"ERR wrong number of key-value pairs"
BAD_COMPARISON = b"ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"
NOT_COMPARED = b"ERR Key should be of string type if conditions are specified"
LCS_WANTS_STRINGS = b"ERR The specified keys must contain string values"
LCS_LEN_WITH_IDX = b"ERR If you want both the length and indexes, please just use IDX."
LCS_TOO_LARGE = (
    b"ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len"
)
BAD_DIGEST = b"ERR must be exactly 16 hexadecimal characters"
MUST_BE_POSITIVE = b"ERR value is out of range, must be positive"
NOT_A_FLOAT = b"ERR value is not a valid float"
INCREMENT_OVERFLOW = b"ERR increment or decrement would overflow"
DECREMENT_OVERFLOW = b"ERR decrement would overflow"
INCREMENT_NOT_FINITE = b"ERR increment would produce NaN or Infinity"

# --- scripts
NO_SCRIPT = b"NOSCRIPT No matching script. Please use EVAL."
NO_SCRIPT_RUNS = b"NOTBUSY No scripts in execution right now."
NUMKEYS_TOO_HIGH = b"ERR Number of keys can't be greater than number of args"
NUMKEYS_NEGATIVE = b"ERR Number of keys can't be negative"
BAD_SCRIPT_FLUSH = b"ERR SCRIPT FLUSH only support SYNC|ASYNC option"
BAD_FUNCTION_FLUSH = b"ERR FUNCTION FLUSH only supports SYNC|ASYNC option"
NO_LIBRARY_NAME = b"ERR library name argument was not given"
SCRIPT_IS_READ_ONLY = b"ERR Write commands are not allowed from read-only scripts."

# --- the server
CLUSTER_DISABLED = b"ERR This instance has cluster support disabled"
CROSS_SLOT = b"CROSSSLOT Keys in request don't hash to the same slot"
INVALID_SLOT = b"ERR Invalid slot"
INVALID_SLOT_OR_COUNT = b"ERR Invalid slot or number of keys"
NODE_NOT_A_MASTER = b"ERR The specified node is not a master"
NOT_LFU = (
    b"ERR An LFU maxmemory policy is not selected, access frequency not tracked. "
    b"Please note that when switching between policies at runtime LRU and LFU data "
    b"will take some time to adjust."
)
BAD_SLOWLOG_COUNT = b"ERR count should be greater than or equal to -1"
INVALID_COMMAND = b"ERR Invalid command specified"
INVALID_ARGUMENT_COUNT = b"ERR Invalid number of arguments specified for command"
NO_KEY_ARGUMENTS = b"ERR The command has no key arguments"
INVALID_ARGUMENTS = b"ERR Invalid arguments specified for command"
NO_SHUTDOWN = b"ERR No shutdown in progress."
NO_CONFIG_FILE = b"ERR The server is running without a config file"
DEBUG_NOT_ALLOWED = (
    b"ERR DEBUG command not allowed. If the enable-debug-command option is set to "
    b'"local", you can run it from a local connection, otherwise you need to set this '
    b"option in the configuration file, and then restart the server."
)
BAD_RELOAD_OPTION = (
    b"ERR DEBUG RELOAD only supports the MERGE, NOFLUSH and NOSAVE options."
)
NO_REPLICATION = b"ERR Replication is not supported: only REPLICAOF NO ONE is"
NO_REPLICAS = b"ERR FAILOVER requires connected replicas."
NO_FAILOVER = b"ERR No failover in progress."
NUMLOCAL_OUT_OF_RANGE = b"ERR value is out of range, value must between 0 and 1"
LOCAL_NOT_DURABLE = (
    b"ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled."
)
BAD_PAUSE_MODE = b"ERR CLIENT PAUSE mode must be WRITE or ALL"
CACHING_WITHOUT_TRACKING = (
    b"ERR CLIENT CACHING can be called only when the client is in tracking mode with "
    b"OPTIN or OPTOUT mode enabled"
)
YES_WITHOUT_OPTIN = (
    b"ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."
)
NO_WITHOUT_OPTOUT = (
    b"ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."
)
REDIRECTED_TWICE = b"ERR A client can only redirect to a single other client"
NOBODY_TO_REDIRECT_TO = b"ERR The client ID you want redirect to does not exist"
PREFIX_WITHOUT_BCAST = b"ERR PREFIX option requires BCAST mode to be enabled"
BCAST_WITH_CHOICE = b"ERR OPTIN and OPTOUT are not compatible with BCAST"
BCAST_OR_NOT = (
    b"ERR You can't switch BCAST mode on/off before disabling tracking for this "
    b"client, and then re-enabling it with a different mode."
)
OPTIN_WITH_OPTOUT = b"ERR You can't specify both OPTIN mode and OPTOUT mode"
OPTIN_OR_OPTOUT = (
    b"ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this "
    b"client, and then re-enabling it with a different mode."
)
SAVE_IN_PROGRESS = b"ERR Background save already in progress"

# --- streams: any ID, ranges
INVALID_ID = b"ERR Invalid stream ID specified as stream command argument"
INVALID_START = b"ERR invalid start ID for the interval"
INVALID_END = b"ERR invalid end ID for the interval"

# --- XADD, XTRIM
ID_ZERO = b"ERR The ID specified in XADD must be greater than 0-0"
ID_TOO_SMALL = (
    b"ERR The ID specified in XADD is equal or smaller than the target stream top item"
)
EXHAUSTED = (
    b"ERR The stream has exhausted the last possible ID, unable to add more items"
)
TOO_LARGE = b"ERR Elements are too large to be stored"
MAXLEN_WITH_MINID = (
    b"ERR syntax error, MAXLEN and MINID options at the same time are not compatible"
)
MAXLEN_NEGATIVE = b"ERR The MAXLEN argument must be >= 0."
LIMIT_NEGATIVE = b"ERR The LIMIT argument must be >= 0."
SKIP_OUT_OF_RANGE = b"ERR SKIP must be between 0 and 100000"
LIMIT_WITHOUT_STRATEGY = (
    b"ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
)
LIMIT_WITHOUT_APPROXIMATE = (
    b"ERR syntax error, LIMIT cannot be used without the special ~ option"
)
XTRIM_WITHOUT_STRATEGY = (
    b"ERR syntax error, XTRIM must be called with a trimming strategy"
)

# --- IDMP, XCFGSET, XIDMPRECORD
IDMP_TWICE = b"ERR syntax error, IDMP/IDMPAUTO specified multiple times"
IDMP_WITHOUT_IID = b"ERR syntax error, IDMP requires a non-empty idempotent ID"
IDMP_WITH_ID = (
    b"ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs"
)
NOTHING_TO_SET = b"ERR At least one parameter must be specified"
IDMP_DURATION_OUT_OF_RANGE = b"ERR IDMP-DURATION must be between 1 and 86400 seconds"
IDMP_MAXSIZE_OUT_OF_RANGE = b"ERR IDMP-MAXSIZE must be between 1 and 10000 entries"
RETENTION_UNKNOWN = b"ERR RETENTION must be LIMITS, ACKED or QUEUE"
MAX_BACKLOG_NEGATIVE = b"ERR MAX-BACKLOG must be >= 0"
FIELD_NAME_TOO_LONG = b"ERR A field name must have at most 128 bytes"
DUE_INVALID = (
    b"ERR The due field must be unix time in milliseconds,"
    b" or + and a delay in milliseconds"
)
DUE_WITH_ID = b"ERR An entry for later needs the ID *"
UNKNOWN_ZONE = b"ERR Unknown time zone"
CRON_SECONDS_IN_ZONE = b"ERR A cron line with seconds runs in UTC only"
CRON_LIMITS = b"ERR A stream has at most 1000 cron schedules, of 64 KiB each"
BACKLOG_FULL = b"FULL The stream has reached its MAX-BACKLOG"
PID_EMPTY = b"ERR producer ID must be non-empty"
IID_EMPTY = b"ERR idempotent ID must be non-empty"
NO_SUCH_ENTRY = b"ERR No such message in stream"
IID_OF_ANOTHER_ENTRY = (
    b"ERR IID already exists for this producer with a different stream ID"
)
# --- XDELEX, XACKDEL
IDS_COUNT_NOT_POSITIVE = b"ERR Number of IDs must be a positive integer"
IDS_COUNT_MISMATCH = b"ERR The `numids` parameter must match the number of arguments"

# --- XREAD, XREADGROUP
UNBALANCED_XREAD = (
    b"ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' "
    b"must be specified."
)
UNBALANCED_XREADGROUP = (
    b"ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' "
    b"must be specified."
)
MISSING_GROUP = b"ERR Missing GROUP option for XREADGROUP"
NEW_ID_OUTSIDE_GROUP = (
    b"ERR The > ID can be specified only when calling XREADGROUP using the GROUP "
    b"<group> <consumer> option."
)
TIMEOUT_NOT_AN_INTEGER = b"ERR timeout is not an integer or out of range"
TIMEOUT_NEGATIVE = b"ERR timeout is negative"
TIMEOUT_OUT_OF_RANGE = b"ERR timeout is out of range"
MIN_IDLE_NOT_AN_INTEGER = b"ERR min-idle-time is not an integer or out of range"
MIN_IDLE_NEGATIVE = b"ERR min-idle-time must be a positive integer"
MAXCOUNT_NOT_POSITIVE = b"ERR MAXCOUNT must be a positive integer"
MAXSIZE_NOT_POSITIVE = b"ERR MAXSIZE must be a positive integer"
MAXCOUNT_BELOW_COUNT = b"ERR MAXCOUNT must be greater than or equal to COUNT"
UNBLOCKED = b"UNBLOCKED client unblocked via CLIENT UNBLOCK"

# --- XGROUP, XSETID
XGROUP_NO_KEY = (
    b"ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you "
    b"may want to use the MKSTREAM option to create an empty stream automatically."
)
BUSY_GROUP = b"BUSYGROUP Consumer Group name already exists"
BAD_ENTRIES_READ = b"ERR value for ENTRIESREAD must be positive or -1"
XSETID_BELOW_DELETED = (
    b"ERR The ID specified in XSETID is smaller than current max_deleted_entry_id"
)
XSETID_BELOW_TOP = (
    b"ERR The ID specified in XSETID is smaller than the target stream top item"
)
XSETID_BELOW_GIVEN_DELETED = (
    b"ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id"
)
ENTRIES_ADDED_NEGATIVE = b"ERR entries_added must be positive"
ENTRIES_ADDED_TOO_SMALL = (
    b"ERR The entries_added specified in XSETID is smaller than the target stream "
    b"length"
)

# --- XCLAIM, XAUTOCLAIM
COUNT_NOT_POSITIVE = b"ERR COUNT must be > 0"
COUNT_TOO_HIGH = (
    b"ERR Insufficient memory, failed allocating transient memory, COUNT too high."
)


def shown(arg: bytes) -> bytes:
    """Truncate a client's argument for quoting in an error."""
    return printed(arg)[:_SHOWN_MAX]


def printed(arg: bytes) -> bytes:
    """Cut the argument at its first NUL, as Redis does when it prints one."""
    return arg.partition(b"\0")[0]


def escaped(arg: bytes) -> bytes:
    """Escape user input for one line of output: line breaks, terminal control codes and
    other unprintable characters."""
    text = arg.decode("utf-8", "backslashreplace")
    return "".join(
        char if char.isprintable() else char.encode("unicode_escape").decode()
        for char in text
    ).encode()


def unknown_command(request: Sequence[bytes]) -> CommandError:
    text = b"ERR unknown command '%b'" % shown(request[0])
    if len(request) == 1:
        return CommandError(text)
    args = b""
    for arg in request[1:]:
        if len(args) >= _SHOWN_MAX:
            break
        args += b"'%b' " % printed(arg)[: _SHOWN_MAX - len(args)]
    return CommandError(b"%b, with args beginning with: %b" % (text, args))


def unknown_subcommand(command: bytes, arg: bytes) -> CommandError:
    return CommandError(
        b"ERR unknown subcommand '%b'. Try %b HELP." % (shown(arg), command.upper())
    )


def bad_subcommand(command: bytes, arg: bytes) -> CommandError:
    """The error for an option or argument count that a known subcommand rejects."""
    return CommandError(
        b"ERR unknown subcommand or wrong number of arguments for '%b'. Try %b HELP."
        % (shown(arg), command.upper())
    )


def too_few_sources(operation: bytes) -> CommandError:
    text = b"ERR BITOP %b must be called with at least two source keys."
    return CommandError(text % operation)


def wrong_arity(name: bytes) -> CommandError:
    """``name`` is ``xack``, or ``xgroup|create``."""
    return CommandError(b"ERR wrong number of arguments for '%b' command" % name)


def moved(slot: int, host: bytes, port: int) -> CommandError:
    return CommandError(b"MOVED %d %b:%d" % (slot, host, port))


def not_in_cluster(command: bytes) -> CommandError:
    return CommandError(b"ERR %b is not allowed in cluster mode" % command)


def unknown_node(id_: bytes) -> CommandError:
    return CommandError(b"ERR Unknown node %b" % shown(id_))


def save_failed(reason: str) -> bytes:
    return b"ERR The state was not saved: " + reason.encode("utf-8", "surrogateescape")


BACKUP_RUNNING = b"ERR Another client makes a backup: wait until it is done"
BACKUP_NOT_BEGUN = b"ERR There is no backup to read: begin with BACKUP START"
BACKUP_ELSEWHERE = (
    b"ERR The data is in PostgreSQL: back it up there, with"
    b" pg_dump --schema='felixresp*'"
)


def backup_ended(reason: str) -> bytes:
    text = reason.encode("utf-8", "surrogateescape")
    return b"ERR The backup was ended (" + text + b"): begin again with BACKUP START"


def not_kept(reason: str) -> CommandError:
    return CommandError(
        b"ERR Nothing was changed, as the next server would not know of it: "
        + reason.encode("utf-8", "surrogateescape")
    )


def no_latency_samples(event: bytes) -> CommandError:
    return CommandError(b"ERR No samples available for event '%b'" % shown(event))


def exec_abort(reason: bytes) -> CommandError:
    reason = reason.removeprefix(b"ERR ")
    return CommandError(b"EXECABORT Transaction discarded because of: %b" % reason)


def without_producer(option: bytes) -> CommandError:
    return CommandError(
        b"ERR syntax error, %b requires a non-empty producer ID" % option
    )


def given_twice(option: bytes) -> CommandError:
    return CommandError(b"ERR %b specified multiple times" % option)


def bad_hello_option(arg: bytes) -> CommandError:
    return CommandError(b"ERR Syntax error in HELLO option '%b'" % shown(arg))


def bad_client_info(option: bytes) -> CommandError:
    return CommandError(
        b"ERR %b cannot contain spaces, newlines or special characters." % option
    )


def unrecognized_option(arg: bytes) -> CommandError:
    return CommandError(b"ERR Unrecognized option '%b'" % shown(arg))


def unknown_client_type(arg: bytes) -> CommandError:
    return CommandError(b"ERR Unknown client type '%b'" % shown(arg))


def prefixes_overlap(prefix: bytes, which: bytes, other: bytes) -> CommandError:
    return CommandError(
        b"ERR Prefix '%b' overlaps with %b prefix '%b'. Prefixes for a single client "
        b"must not overlap." % (prefix, which, other)
    )


def no_such_user(arg: bytes) -> CommandError:
    return CommandError(b"ERR No such user '%b'" % shown(arg))


def only_for_subscribers(command: bytes) -> CommandError:
    """A RESP2 subscriber could not tell a reply from a message."""
    return CommandError(
        b"ERR Can't execute '%b': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT "
        b"/ RESET are allowed in this context" % command
    )


def invalid_expire(command: bytes) -> CommandError:
    return CommandError(b"ERR invalid expire time in '%b' command" % command)


def unknown_argument(arg: bytes) -> CommandError:
    return CommandError(b"ERR Unknown argument %b" % shown(arg))


def acl_failure(refusal: bytes) -> bytes:
    """``refusal`` is the error that the command would return outside a script."""
    return b"ERR ACL failure in script: %b" % refusal.partition(b" ")[2]


def unsupported_option(arg: bytes) -> CommandError:
    return CommandError(b"ERR Unsupported option %b" % shown(arg))


def config_unknown(name: bytes) -> CommandError:
    return CommandError(
        b"ERR Unknown option or number of arguments for CONFIG SET - '%b'" % shown(name)
    )


def not_rewritten(reason: str) -> CommandError:
    return CommandError(b"ERR Rewriting config file: " + escaped(os.fsencode(reason)))


def users_not_confirmed(shards: bytes) -> bytes:
    return (
        b"ERR not confirmed by %b, but by all others: a shard takes the change of users"
        b" as soon as it reaches another one" % shards
    )


def config_failed(name: bytes, reason: bytes) -> CommandError:
    return CommandError(
        b"ERR CONFIG SET failed (possibly related to argument '%b') - %b"
        % (shown(name), reason)
    )


def only_xreadgroup(option: bytes) -> CommandError:
    """GROUP, NOACK or CLAIM in an XREAD."""
    return CommandError(
        b"ERR The %b option is only supported by XREADGROUP. You called XREAD instead."
        % option
    )


def meaningless_id(id_: bytes) -> CommandError:
    """``$`` or ``+`` in an XREADGROUP."""
    return CommandError(
        b"ERR The %b ID is meaningless in the context of XREADGROUP: you want to read "
        b"the history of this consumer by specifying a proper ID, or use the > ID to "
        b"get new messages. The %b ID would just return an empty result set."
        % (id_, id_)
    )


def no_group(key: bytes, group: bytes) -> CommandError:
    """XPENDING, XCLAIM, XAUTOCLAIM, XDLQ, XNACK, XEXTEND, XPOLL, XEXPLAIN."""
    return CommandError(
        b"NOGROUP No such key '%b' or consumer group '%b'"
        % (printed(key), printed(group))
    )


def no_group_to_read(key: bytes, group: bytes) -> CommandError:
    return CommandError(
        b"NOGROUP No such key '%b' or consumer group '%b' in XREADGROUP with GROUP "
        b"option" % (printed(key), printed(group))
    )


def no_group_for_key(key: bytes, group: bytes) -> CommandError:
    """XGROUP's subcommands and XINFO CONSUMERS."""
    return CommandError(
        b"NOGROUP No such consumer group '%b' for key name '%b'"
        % (printed(group), printed(key))
    )


def bad_min_idle(command: bytes) -> bytes:
    return b"ERR Invalid min-idle-time argument for %b" % command


def bad_xclaim_option(arg: bytes) -> CommandError:
    return CommandError(b"ERR Unrecognized XCLAIM option '%b'" % shown(arg))


def bad_xclaim_value(option: bytes) -> bytes:
    """``option`` is IDLE, TIME or RETRYCOUNT."""
    return b"ERR Invalid %b option argument for XCLAIM" % option


# --- XPOLL, XNACK, XEXTEND, XGROUP SEEK and CONFIG
NOT_LEASED = (
    b"ERR The group is in mode redis, which has no such command: XGROUP CONFIG SET key "
    b"group mode lease"
)
NAME_LENGTH = b"ERR Group and consumer names must have 1 to 128 bytes"
VISIBILITY_NOT_POSITIVE = b"ERR VISIBILITY must be > 0"
BAD_NACK_MODE = b"ERR mode must be SILENT, FAIL, or FATAL"
NUMIDS_NOT_POSITIVE = b"ERR numids must be a positive integer"
NUMIDS_MISMATCH = b"ERR number of IDs doesn't match numids"
IDS_EXPECTED = b"ERR syntax error, expected IDS keyword"
BAD_RETRY_COUNT = b"ERR Invalid RETRYCOUNT value, must be >= 0"
DELAY_NEGATIVE = b"ERR DELAY must be >= 0"
DELAY_WITH_FATAL = b"ERR DELAY goes with SILENT or FAIL only"
REASON_TOO_LONG = b"ERR REASON must have at most 16384 bytes"
EXTEND_NOT_POSITIVE = b"ERR ms must be > 0"
EXTEND_NEEDS_HOLDER = b"ERR XEXTEND needs receipts, or CONSUMER for plain IDs"
SEEK_OUTSIDE = (
    b"ERR The ID is outside the stream: it must be at least just below the oldest "
    b"entry and at most the last ID"
)


def bad_xnack_option(arg: bytes) -> CommandError:
    return CommandError(b"ERR Unrecognized XNACK option '%b'" % shown(arg))


def unknown_group_setting(arg: bytes) -> CommandError:
    text = b"ERR Unknown group setting '%b': XGROUP CONFIG GET key group shows them all"
    return CommandError(text % shown(arg))


def bad_group_setting(arg: bytes, reason: bytes) -> CommandError:
    return CommandError(b"ERR Group setting '%b': %b" % (shown(arg), reason))

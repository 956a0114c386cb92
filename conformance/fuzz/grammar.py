# ruff: noqa: E501 (a command is one line)
"""What a random client says: the commands as sentences of a small grammar.

``<name>`` is a rule or a word made on the spot, ``[ ]`` may be left out, ``( | )`` is
one of several; ``;`` parts commands that go together. Nothing here may depend on the
time that passes between two commands: IDs are explicit (``*`` only follows an ID far
ahead), a time is set or asked for in hours, a client blocks until it is woken.
"""

from . import hashes_and_sets, lists, scripts, sorted_sets

# How often, and the command. One that a server does not know is left out.
COMMANDS = r"""
30 XADD <key> [NOMKSTREAM] [<trim>] <new> <pairs>
 4 XADD <key> [NOMKSTREAM] <policy> [<exact>] <new> <pairs>
 1 XADD <key> [<trim>] <id> <pairs>
 2 XADD far 9000000000000-0 f v ; XADD far [<trim>] * <pairs>
 3 XADD far 9000000000000-0 f v ; XADD far [NOMKSTREAM] IDMP <producer> <count> [<trim>] * <pairs>
 2 XADD far 9000000000000-0 f v ; XADD far IDMPAUTO <producer> [<trim>] * <pairs>
 1 XADD <key> IDMP <producer> <count> <new> <pairs>
 1 XCFGSET ( far | <key> ) ( IDMP-MAXSIZE ( 0 | 1 | 2 | 100 ) | IDMP-DURATION ( 0 | 100 | 86400 ) )
 1 XIDMPRECORD far <producer> <count> 9000000000000-0
 1 XIDMPRECORD <key> <producer> <count> 9000000000000-0
 4 XDEL <key> <ids>
 2 XLEN <key>
 5 XRANGE <key> <start> <end> [COUNT <count>]
 5 XREVRANGE <key> <end> <start> [COUNT <count>]
 4 XTRIM <key> <trim>
 2 XTRIM <key> <exact> <policy>
 1 XTRIM <key> <policy> <exact>
 2 XSETID <key> <id> [ENTRIESADDED <count>] [MAXDELETEDID <id>]
 2 XSETID <key> <new>
 4 XREAD [COUNT <count>] STREAMS <key> <since>
 2 XREAD [COUNT <count>] STREAMS <key> <key> <since> <since>
 3 XREAD [COUNT <count>] BLOCK <forever> STREAMS <key> ( $ | $ | <new> )
 2 XREAD BLOCK <forever> STREAMS <key> <key> <since> $
 8 XGROUP CREATE <key> <group> ( <id> | 0 | $ ) [MKSTREAM] [ENTRIESREAD <count>]
 1 XGROUP CREATE <key> <group> <since>
 2 XGROUP SETID <key> <group> ( <id> | 0 | $ | - | + ) [ENTRIESREAD <count>]
 1 XGROUP DESTROY <key> <group>
 1 XGROUP CREATECONSUMER <key> <group> <consumer>
 1 XGROUP DELCONSUMER <key> <group> <consumer>
18 XREADGROUP GROUP <group> <consumer> [COUNT <count>] [NOACK] STREAMS <key> >
 4 XREADGROUP GROUP <group> <consumer> [COUNT <count>] [NOACK] STREAMS <key> <id>
 2 XREADGROUP GROUP <group> <consumer> [COUNT <count>] STREAMS <key> <key> > ( > | 0 )
 6 XREADGROUP GROUP <group> <consumer> [COUNT <count>] BLOCK <forever> [NOACK] STREAMS <key> >
 1 XREADGROUP BLOCK <forever> GROUP <group> <consumer> STREAMS <key> <key> > >
 8 XACK <key> <group> <ids>
 6 XPENDING <key> <group>
 6 XPENDING <key> <group> [IDLE <idle>] <start> <end> <count> [<consumer>]
 6 XCLAIM <key> <group> <consumer> <idle> <ids> [<claimed>] [RETRYCOUNT <count>] [FORCE] [JUSTID] [LASTID <id>]
 4 XAUTOCLAIM <key> <group> <consumer> <idle> <start> [COUNT <count>] [JUSTID]
 4 XINFO STREAM <key> [FULL [COUNT <count>]]
 3 XINFO GROUPS <key>
 3 XINFO CONSUMERS <key> <group>
 6 XDELEX <key> [<policy>] <counted>
 6 XACKDEL <key> <group> [<policy>] <counted>
 6 XNACK <key> <group> ( SILENT | FAIL | FAIL | FATAL ) <counted> [RETRYCOUNT <count>] [FORCE]
 6 XREADGROUP GROUP <group> <consumer> [COUNT <count>] CLAIM <idle> [NOACK] STREAMS <key> >
 2 XREADGROUP GROUP <group> <consumer> [COUNT <count>] BLOCK <forever> CLAIM 3600000 STREAMS <key> >

 2 CLIENT UNBLOCK {id:<blocked>} [ ( TIMEOUT | ERROR ) ]
 2 WATCH <key>
 1 UNWATCH
 1 MULTI
 2 EXEC
 1 DISCARD
 2 MULTI ; <command> ; <command> ; EXEC
 1 MULTI ; <command> ; <command> ; <command> ; <command> ; EXEC

 1 DEL <key> [<key>]
 1 UNLINK <key>
 1 EXISTS <key> <key>
 1 TYPE <key>
 1 KEYS <key>
 1 DBSIZE
 1 TOUCH <key> <key>
 1 RENAME <key> <key>
 1 RENAMENX <key> <key>
 1 COPY <key> <key> [DB <db>] [REPLACE]
 1 MOVE <key> <db>
 1 SWAPDB <db> <db>
 1 SELECT <db>
 1 FLUSHDB
 1 EXPIRE <key> <seconds> [<expiry>]
 1 PEXPIRE <key> <ms> [<expiry>]
 1 EXPIREAT <key> {now_s+<seconds>} [<expiry>]
 1 PEXPIREAT <key> {now_ms+<ms>} [<expiry>]
 1 EXPIRE <key> ( 0 | -1 )
 1 TTL <key>
 1 PTTL <key>
 1 EXPIRETIME <key>
 1 PEXPIRETIME <key>
 1 PERSIST <key>

 2 SET <string> <value> [ ( NX | XX ) ] [GET] [ ( EX <seconds> | PX <ms> | KEEPTTL ) ]
 2 SET <string> <value> <compared> [ ( NX | XX ) ] [GET] [KEEPTTL]
 1 SET <string> <value> <digested> [ ( NX | XX ) ] [KEEPTTL]
 1 SET <key> <value>
 1 GET <string>
 1 STRLEN <string>
 1 APPEND <string> <value>
 1 GETRANGE <string> <offset> <offset>
 1 SUBSTR <string> <offset> <offset>
 1 SETRANGE <string> ( 0 | 3 | 40 | -1 ) <value>
 1 INCR <string>
 1 DECR <string>
 1 INCRBY <string> <number>
 1 DECRBY <string> <number>
 2 INCREX <string> [ ( BYINT <number> | BYFLOAT ( 1.5 | -0.25 | 3e2 | 1e17 ) ) ] [SATURATE] [LBOUND <bound>] [UBOUND <bound>] [ ( EX <seconds> | PX <ms> | PERSIST ) ] [ENX]
 1 INCRBYFLOAT <string> ( 1.5 | -0.25 | 3e2 | 1e400 | x )
 1 GETSET <string> <value>
 1 GETDEL <string>
 1 GETEX <string> [ ( EX <seconds> | PX <ms> | PERSIST ) ]
 1 DIGEST <string>
 1 DELEX <string> [ ( <compared> | <digested> ) ]
 1 SETNX <string> <value>
 1 SETEX <string> ( <seconds> | 0 ) <value>
 1 PSETEX <string> ( <ms> | -1 ) <value>
 1 LCS <string> <string> [ ( LEN | IDX ) ] [MINMATCHLEN <count>] [WITHMATCHLEN]
 1 MGET <string> <key> <string>
 1 MSET <string> <value> <string> <value>
 2 MSETEX ( 1 <string> <value> | 2 <string> <value> <string> <value> | <count> <string> <value> ) [ ( NX | XX ) ] [ ( EX <seconds> | PX <ms> | KEEPTTL ) ]
 1 BITCOUNT <string> [<offset> <offset> [ ( BYTE | BIT ) ] ]
 1 BITPOS <string> ( 0 | 1 )
 1 BITPOS <string> ( 0 | 1 ) <offset> [<offset> [ ( BYTE | BIT ) ] ]
 1 BITOP ( AND | OR | XOR | ONE | DIFF | DIFF1 | ANDOR ) <string> <string> <string> [<string>]
 1 BITOP NOT <string> <string>
 1 SETBIT <string> <bit> ( 0 | 1 | 1 )
 1 GETBIT <string> <bit>
 2 BITFIELD <string> <fields>
 1 BITFIELD_RO <string> GET <type> <bit>
 1 MSETNX <string> <value> <string> <value>
"""

RULES = {
    "key": "s | s | s | s | s | s | s | t | t | far | k | none",
    "string": "k | k | k | k | n | n | s",
    "group": "g | g | g | g | g | h | none",
    "consumer": "a | a | b | c",
    "producer": "a | a | b",
    "db": "0 | 0 | 1 | 1 | 16",
    "blocked": "b | c | d",
    "forever": "0 | 0 | 1000000000",
    "pairs": "<pair> | <pair> | <pair> <pair> | <pair> <pair> <pair>",
    "pair": "f v | f <value> | <value> <value>",
    "value": r'v | 1 | 12 | 300 | -70000 | {x*70} | {y*700} | "" | "\x00\r\n" | 3.0',
    "ids": "<id> | <id> | <id> <ids>",
    "counted": "IDS ( 1 <id> | 1 <id> | 2 <id> <id> | 3 <id> <id> <id> | <count> <ids> )",
    "start": "- | - | <id> | <id> | <above>",
    "end": "+ | + | <id> | <id> | <above>",
    "since": "0 | <id> | <id> | <id> | $ | + | >",
    "count": "0 | 1 | 1 | 2 | 2 | 3 | 5 | 10 | 100 | -1",
    "exact": "MAXLEN [=] <length> | MINID [=] <id>",
    "trim": "<exact> | <exact> | MAXLEN ~ <length> [LIMIT <limit>] | MINID ~ <id> [LIMIT <limit>]",
    "length": "0 | 1 | 2 | 3 | 5 | 10 | 20",
    "limit": "0 | 1 | 3 | 10 | 50",
    "idle": "0 | 0 | 0 | 3600000",
    "claimed": "IDLE 0 | IDLE 7200000 | TIME {now_ms-7200000} | TIME 0",
    "expiry": "NX | XX | GT | LT | XX GT | XX LT",
    "compared": "IFEQ <value> | IFNE <value>",
    # Not with GET: to a bad digest Redis answers twice then, the value and the error.
    "digested": "IFDEQ <digest> | IFDNE <digest>",
    "digest": "e28911027fcf803f | 7ECD2E572C949F74 | 2d06800538d394c2",
    "bit": "0 | 1 | 5 | 7 | 12 | 31 | 200 | -1",
    "type": "u1 | u4 | i4 | u8 | i8 | i13 | u63 | i64 | u64",
    "fields": "<field> | <field> | <field> <fields>",
    "field": "GET <type> <bit> | SET <type> <bit> <bits> | INCRBY <type> #1 <number> | OVERFLOW ( WRAP | SAT | FAIL )",
    "bits": "1 | -7 | 300 | 9223372036854775807 | x",
    "bound": "0 | -5 | 10 | 400 | 2.5",
    "offset": "0 | 1 | 3 | -1 | -3 | 100 | -100",
    "number": "1 | -7 | 300 | 9223372036854775807 | -9223372036854775808 | x",
    "policy": "KEEPREF | DELREF | ACKED",
}
COMMANDS += hashes_and_sets.COMMANDS
RULES |= hashes_and_sets.RULES
COMMANDS += sorted_sets.COMMANDS
RULES |= sorted_sets.RULES
COMMANDS += lists.COMMANDS
RULES |= lists.RULES
COMMANDS += scripts.COMMANDS
# An option that holds such a rule came with this command.
NEEDS = {"policy": "xdelex", "compared": "delex", "digested": "delex"}

# Words that do not belong where they are put; none is a short time.
# fmt: off
STRAY = (
    "0", "-1", "x", '""', "s", "g", "COUNT", "STREAMS", "FORCE", "JUSTID", "IDS", "=",
    "MAXLEN", "LIMIT", "NOACK", "GROUP", "-", "+", "1-1-1", "(", "(1",
    "18446744073709551615", "18446744073709551616-0", "99999999999999999999",
)
# fmt: on

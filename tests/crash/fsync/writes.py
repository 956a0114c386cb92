# ruff: noqa: E501 (a row is one line)
"""One line per command that writes: how to see after a crash what it did.

Columns: the modes in which it is tried (``lease``, ``redis``, ``both``), what comes
before it, the command, and what is asked about it. ``$`` is a key of its own; ``;``
parts commands. What is asked must be answered differently once the command ran.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from zlib import crc32

from felixresp.commands.command import find
from felixresp.commands.table import COMMANDS
from felixresp.engine.payload.dump import VERSION

MODES = ("lease", "redis")

WRITES = """
both  | SET $ v                              | FLUSHALL                                  | EXISTS $
both  | SELECT 9 ; SET $ v                   | FLUSHDB                                   | SELECT 9 ; DBSIZE

both  | SET $ v                              | DEL $                                     | EXISTS $
both  | SET $ v                              | UNLINK $                                  | EXISTS $
both  | SET $ v                              | RENAME $ $2                               | GET $2
both  | SET $ v                              | RENAMENX $ $2                             | GET $2
both  | SET $ v                              | EXPIRE $ 1000                             | PEXPIRETIME $
both  | SET $ v                              | PEXPIRE $ 1000000                         | PEXPIRETIME $
both  | SET $ v                              | EXPIREAT $ 9999999999                     | PEXPIRETIME $
both  | SET $ v                              | PEXPIREAT $ 9999999999999                 | PEXPIRETIME $
both  | SET $ v PX 1000000                   | PERSIST $                                 | PEXPIRETIME $
both  | SET $ v                              | COPY $ $2                                 | GET $2
both  | SET $ v                              | MOVE $ 8                                  | EXISTS $
both  | SELECT 6 ; SET $ v                   | SWAPDB 6 7                                | SELECT 7 ; GET $
both  |                                      | RESTORE $ 0 DUMP                          | GET $
both  |                                      | SET $ v                                   | GET $
both  | SET $ v                              | APPEND $ w                                | GET $
both  | SET $ v                              | SETRANGE $ 3 w                            | GET $
both  | SET $ 5                              | INCR $                                    | GET $
both  | SET $ 5                              | DECR $                                    | GET $
both  | SET $ 5                              | INCRBY $ 3                                | GET $
both  | SET $ 5                              | DECRBY $ 3                                | GET $
both  | SET $ 5                              | INCRBYFLOAT $ 0.5                         | GET $
both  | SET $ v                              | GETSET $ w                                | GET $
both  | SET $ v                              | GETDEL $                                  | GET $
both  | SET $ v                              | GETEX $ EX 1000                           | PEXPIRETIME $
both  |                                      | SETNX $ v                                 | GET $
both  |                                      | SETEX $ 1000 v                            | GET $ ; PEXPIRETIME $
both  |                                      | PSETEX $ 1000000 v                        | GET $ ; PEXPIRETIME $
both  |                                      | MSET $ v $2 w                             | MGET $ $2
both  |                                      | MSETNX $ v $2 w                           | MGET $ $2
both  |                                      | MSETEX 2 $ v $2 w EX 1000                 | MGET $ $2
both  | SET $ v                              | DELEX $ IFEQ v                            | EXISTS $
both  | SET $ 5                              | INCREX $ BYINT 3                          | GET $
both  |                                      | SETBIT $ 9 1                              | GET $
both  | SET $ v                              | BITFIELD $ SET u8 0 65                    | GET $
both  | SET $ v                              | BITOP NOT $2 $                            | GET $2
both  | PFADD $ a                            | PFADD $ b                                 | PFCOUNT $
both  | PFADD $ a                            | PFMERGE $2 $                              | PFCOUNT $2

both  |                                      | HSET $ a 1                                | HGETALL $
both  |                                      | HMSET $ a 1                               | HGETALL $
both  |                                      | HSETNX $ a 1                              | HGETALL $
both  |                                      | HSETEX $ EX 1000 FIELDS 1 a 1             | HPEXPIRETIME $ FIELDS 1 a
both  | HSET $ a 1 b 2                       | HDEL $ a                                  | HGETALL $
both  | HSET $ a 1 b 2                       | HGETDEL $ FIELDS 1 a                      | HGETALL $
both  | HSET $ a 1 b 2                       | HINCRBY $ a 2                             | HGETALL $
both  | HSET $ a 1 b 2                       | HINCRBYFLOAT $ a 0.5                      | HGETALL $
both  | HSET $ a 1 b 2                       | HEXPIRE $ 1000 FIELDS 1 a                 | HPEXPIRETIME $ FIELDS 1 a
both  | HSET $ a 1 b 2                       | HPEXPIRE $ 1000000 FIELDS 1 a             | HPEXPIRETIME $ FIELDS 1 a
both  | HSET $ a 1 b 2                       | HEXPIREAT $ 9999999999 FIELDS 1 a         | HPEXPIRETIME $ FIELDS 1 a
both  | HSET $ a 1 b 2                       | HPEXPIREAT $ 9999999999999 FIELDS 1 a     | HPEXPIRETIME $ FIELDS 1 a
both  | HSET $ a 1 b 2                       | HGETEX $ EX 1000 FIELDS 1 a               | HPEXPIRETIME $ FIELDS 1 a
both  | HSETEX $ EX 1000 FIELDS 1 a 1        | HPERSIST $ FIELDS 1 a                     | HPEXPIRETIME $ FIELDS 1 a

both  |                                      | SADD $ a                                  | SMEMBERS $
both  | SADD $ a b                           | SREM $ a                                  | SMEMBERS $
both  | SADD $ a b                           | SPOP $                                    | SMEMBERS $
both  | SADD $ a b                           | SMOVE $ $2 a                              | SMEMBERS $ ; SMEMBERS $2
both  | SADD $ a b                           | SUNIONSTORE $2 $                          | SCARD $2
both  | SADD $ a b                           | SINTERSTORE $2 $                          | SCARD $2
both  | SADD $ a b                           | SDIFFSTORE $2 $                           | SCARD $2

both  | RPUSH $ a b c                        | LPUSH $ d                                 | LRANGE $ 0 -1
both  | RPUSH $ a b c                        | RPUSH $ d                                 | LRANGE $ 0 -1
both  | RPUSH $ a b c                        | LPUSHX $ d                                | LRANGE $ 0 -1
both  | RPUSH $ a b c                        | RPUSHX $ d                                | LRANGE $ 0 -1
both  | RPUSH $ a b c                        | LPOP $                                    | LRANGE $ 0 -1
both  | RPUSH $ a b c                        | RPOP $                                    | LRANGE $ 0 -1
both  | RPUSH $ a b c                        | LMPOP 1 $ LEFT                            | LRANGE $ 0 -1
both  | RPUSH $ a b c                        | BLPOP $ 0                                 | LRANGE $ 0 -1
both  | RPUSH $ a b c                        | BRPOP $ 0                                 | LRANGE $ 0 -1
both  | RPUSH $ a b c                        | BLMPOP 0 1 $ LEFT                         | LRANGE $ 0 -1
both  | RPUSH $ a b c                        | LSET $ 1 d                                | LRANGE $ 0 -1
both  | RPUSH $ a b c                        | LINSERT $ AFTER a d                       | LRANGE $ 0 -1
both  | RPUSH $ a b c                        | LREM $ 0 b                                | LRANGE $ 0 -1
both  | RPUSH $ a b c                        | LTRIM $ 1 1                               | LRANGE $ 0 -1
both  | RPUSH $ a b c                        | LMOVE $ $2 LEFT LEFT                      | LRANGE $ 0 -1 ; LRANGE $2 0 -1
both  | RPUSH $ a b c                        | BLMOVE $ $2 LEFT LEFT 0                   | LRANGE $ 0 -1 ; LRANGE $2 0 -1
both  | RPUSH $ a b c                        | LMOVEM $ $2 LEFT LEFT COUNT 2 OBO         | LRANGE $ 0 -1 ; LRANGE $2 0 -1
both  | RPUSH $ a b c                        | BLMOVEM $ $2 LEFT LEFT 0 EXACTLY 2 BULK   | LRANGE $ 0 -1 ; LRANGE $2 0 -1
both  | RPUSH $ a b c                        | RPOPLPUSH $ $2                            | LRANGE $ 0 -1 ; LRANGE $2 0 -1
both  | RPUSH $ a b c                        | BRPOPLPUSH $ $2 0                         | LRANGE $ 0 -1 ; LRANGE $2 0 -1

both  | FUNCTION LOAD REPLACE LIBRARY        | FUNCTION FLUSH                            | FUNCTION LIST
both  | FUNCTION LOAD REPLACE LIBRARY        | FUNCTION DELETE one                       | FUNCTION LIST
both  | FUNCTION LOAD REPLACE LIBRARY        | FUNCTION RESTORE NO-LIBRARIES FLUSH       | FUNCTION LIST
both  |                                      | FUNCTION LOAD LIBRARY                     | FUNCTION LIST
both  |                                      | EVAL "redis.call('SET', KEYS[1], 1)" 1 $  | GET $

both  |                                      | ZADD $ 1 a                                | ZSCORE $ a
both  | ZADD $ 1 a 2 b                       | ZINCRBY $ 2 a                             | ZSCORE $ a
both  | ZADD $ 1 a 2 b                       | ZREM $ a                                  | ZRANGE $ 0 -1
both  | ZADD $ 1 a 2 b                       | ZREMRANGEBYRANK $ 0 0                     | ZRANGE $ 0 -1
both  | ZADD $ 1 a 2 b                       | ZREMRANGEBYSCORE $ 1 1                    | ZRANGE $ 0 -1
both  | ZADD $ 1 a 2 b                       | ZREMRANGEBYLEX $ - [a                     | ZRANGE $ 0 -1
both  | ZADD $ 1 a 2 b                       | ZPOPMIN $                                 | ZRANGE $ 0 -1
both  | ZADD $ 1 a 2 b                       | ZPOPMAX $                                 | ZRANGE $ 0 -1
both  | ZADD $ 1 a 2 b                       | ZMPOP 1 $ MIN                             | ZRANGE $ 0 -1
both  | ZADD $ 1 a 2 b                       | ZRANGESTORE $2 $ 0 0                      | ZRANGE $2 0 -1
both  | ZADD $ 1 a 2 b                       | ZUNIONSTORE $2 1 $                        | ZRANGE $2 0 -1
both  | ZADD $ 1 a 2 b                       | ZINTERSTORE $2 1 $                        | ZRANGE $2 0 -1
both  | ZADD $ 1 a 2 b                       | ZDIFFSTORE $2 1 $                         | ZRANGE $2 0 -1
both  | ZADD $ 1 a 2 b                       | SORT $ ALPHA STORE $2                     | LRANGE $2 0 -1
both  | ZADD $ 1 a 2 b                       | BZPOPMIN $ 0                              | ZRANGE $ 0 -1
both  | ZADD $ 1 a 2 b                       | BZPOPMAX $ 0                              | ZRANGE $ 0 -1
both  | ZADD $ 1 a 2 b                       | BZMPOP 0 1 $ MIN                          | ZRANGE $ 0 -1

both  |                                      | XADD $ 1-1 f v                            | XRANGE $ - +
both  | XADD $ 1-1 f v                       | XDEL $ 1-1                                | XRANGE $ - +
both  | XADD $ 1-1 f v                       | XTRIM $ MAXLEN 0                          | XRANGE $ - +
both  | XADD $ 1-1 f v                       | XSETID $ 5-0                              | XINFO STREAM $
both  | XADD $ 1-1 f v                       | XGROUP CREATE $ g 0                       | XINFO GROUPS $
both  | GROUP                                | XGROUP DESTROY $ g                        | XINFO GROUPS $
both  | GROUP                                | XGROUP SETID $ g 1-1                      | XINFO GROUPS $
both  | GROUP                                | XGROUP CREATECONSUMER $ g a               | XINFO GROUPS $
both  | GROUP ; XGROUP CREATECONSUMER $ g a  | XGROUP DELCONSUMER $ g a                  | XINFO GROUPS $
both  | READ                                 | XACK $ g 1-1                              | XPENDING $ g
both  | XADD $ 1-1 f v                       | XDELEX $ IDS 1 1-1                        | XRANGE $ - +
both  | XADD $ 1-1 f v                       | XCFGSET $ IDMP-MAXSIZE 7                  | XINFO STREAM $
both  | XADD $ 9999999999999-1 f v           | XIDMPRECORD $ p i 9999999999999-1         | XINFO STREAM $
both  | XADD $ 1-1 f v                       | XCFGSET $ RETENTION ACKED                 | XCFGGET $
both  | XADD $ 1-1 f v ; XCFGSET $ DUE-FIELD d | XADD $ * d +9999999                       | XSCHEDULE LIST $
both  | XADD $ 1-1 f v                       | XCRON SET $ c '0 0 29 2 *' FIELDS f v     | XCRON LIST $
both  | XCRON SET $ c '0 0 29 2 *' FIELDS f v | XCRON DEL $ c                             | XCRON LIST $
both  | READ                                 | XACKADD $ g 1-1 $2 f v                    | XPENDING $ g ; XLEN $2
both  |                                      | XADDONCE $ {$}:once:a 9999999 n * f v     | XLEN $ ; GET {$}:once:a ; PEXPIRETIME {$}:once:a
both  | READ                                 | XJOB FINISH $ g {$}:felixresp-history 9 1-1 r s | XPENDING $ g ; XRANGE {$}:felixresp-history - +
both  | GROUP                                | XJOB ADD $ f v                            | XLEN $
both  | GROUP                                | XJOB CANCEL $ g 1-1                       | XLEN $
both  | READ                                 | XJOB REVOKE $ g 1-1                       | XLEN $
lease | GROUP ; XGROUP CONFIG SET $ g durable-claims yes ; XPOLL $ g a CANCELLABLE ; XJOB REVOKE $ g 1-1 | XJOB KILL $ g 1-1 | XEXTEND $ g 1 IDS 1 1-1 CONSUMER a HEARTBEAT
both  | XCRON SET $ c '0 0 29 2 *' FIELDS f v | XCRON RUN $ c                             | XLEN $
both  | READ                                 | XACKDEL $ g IDS 1 1-1                     | XPENDING $ g

redis | GROUP ; CONSUMERS                    | XREADGROUP GROUP g a STREAMS $ >          | XPENDING $ g
redis | READ ; CONSUMERS                     | XCLAIM $ g b 0 1-1                        | XPENDING $ g
redis | READ ; CONSUMERS                     | XAUTOCLAIM $ g b 0 0                      | XPENDING $ g

lease | HOLD                                 | XREADGROUP GROUP g a STREAMS $ >          | XPENDING $ g
lease | HOLD                                 | XPOLL $ g a                               | XPENDING $ g
lease | HOLD ; XPOLL $ g a                   | XCLAIM $ g b 0 1-1                        | XPENDING $ g
lease | HOLD ; XPOLL $ g a                   | XAUTOCLAIM $ g b 0 0                      | XPENDING $ g
lease | HOLD ; XPOLL $ g a ; IDLE            | XEXTEND $ g 9000 IDS 1 1-1 CONSUMER a     | XPENDING $ g IDLE 3600000 - + 1
lease | READ                                 | XNACK $ g FATAL IDS 1 1-1                 | XDLQ LEN $ g
lease | GROUP                                | XGROUP SEEK $ g LATEST                    | XINFO GROUPS $
lease | GROUP                                | XGROUP PAUSE $ g                          | XEXPLAIN $ g
lease | GROUP ; XGROUP PAUSE $ g             | XGROUP RESUME $ g                         | XGROUP DESCRIBE $ g
lease | KEYED                                | XGROUP PAUSEKEY $ g v                     | XGROUP KEYS $ g RULES
lease | KEYED ; XGROUP PAUSEKEY $ g v        | XGROUP RESUMEKEY $ g v                    | XGROUP KEYS $ g RULES
lease | KEYED                                | XGROUP LIMITKEY $ g v INFLIGHT 2          | XGROUP KEYS $ g RULES
lease | GROUP                                | XGROUP CONFIG SET $ g max-attempts 7      | XGROUP CONFIG GET $ g max-attempts
lease | RETRYING                             | XJOB RUN $ g 1-1                          | XINFO GROUPS $
lease | RETRYING                             | XJOB RUNMANY $ g 1-1                      | XINFO GROUPS $
lease | RETRYING                             | XJOB CANCELMANY $ g 1-1                   | XLEN $
lease | RETRYING                             | XJOB DEADLETTER $ g 1-1                   | XDLQ LEN $ g
lease | DEAD                                 | XDLQ REDRIVE $ g 1-1                      | XDLQ LEN $ g
lease | DEAD                                 | XDLQ DISCARD $ g 1-1                      | XDLQ LEN $ g
"""
_STRING = b"felixresp%b\x02v" % bytes((VERSION,))
_NO_LIBRARIES = b"felixfn\x01"
# Arguments that do not fit into a line.
WORDS = {
    "DUMP": _STRING + crc32(_STRING).to_bytes(4, "little"),  # of the string v
    "LIBRARY": b"#!lua name=one\nredis.register_function('f', function() end)",
    "NO-LIBRARIES": _NO_LIBRARIES + crc32(_NO_LIBRARIES).to_bytes(4, "little"),
}
# What several lines begin with.
BEFORE = {
    "GROUP": "XADD $ 1-1 f v ; XGROUP CREATE $ g 0",
    "KEYED": "GROUP ; XGROUP CONFIG SET $ g key-field f",
    "READ": "GROUP ; XREADGROUP GROUP g a STREAMS $ >",
    "IDLE": "XCLAIM $ g a 0 1-1 IDLE 7200000",
    # A read that also created its consumer would wait for the disk in any case.
    "CONSUMERS": "XGROUP CREATECONSUMER $ g a ; XGROUP CREATECONSUMER $ g b",
    "HOLD": "GROUP ; CONSUMERS ; XGROUP CONFIG SET $ g durable-claims yes",
    "RETRYING": "READ ; XNACK $ g FAIL IDS 1 1-1 DELAY 600000",
    "DEAD": "READ ; XNACK $ g FATAL IDS 1 1-1",
}


@dataclass(frozen=True, slots=True)
class Write:
    """One line: its commands as lists of words."""

    modes: tuple[str, ...]
    before: Sequence[Sequence[bytes]]
    command: Sequence[bytes]
    asked: Sequence[Sequence[bytes]]

    @property
    def name(self) -> bytes:
        """As the command table has it."""
        return find(COMMANDS, self.command).name


def _write(key: str, line: str) -> Write:
    modes, *texts = line.split("|")
    before, (command,), asked = (_commands(text, key) for text in texts)
    return Write(
        MODES if modes.strip() == "both" else (modes.strip(),), before, command, asked
    )


def _commands(text: str, key: str) -> list[list[bytes]]:
    found = []
    for command in filter(None, map(str.strip, text.split(";"))):
        if command in BEFORE:
            found += _commands(BEFORE[command], key)
        else:
            found.append(_words(command.replace("$", key)))
    return found


def _words(command: str) -> list[bytes]:
    return [WORDS.get(word, word.encode()) for word in shlex.split(command)]


ALL = [
    _write(f"key{number}-", line)
    for number, line in enumerate(filter(None, WRITES.splitlines()))
]

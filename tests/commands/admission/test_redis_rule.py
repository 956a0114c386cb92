"""With maxmemory-protect-jobs no, a full server answers as Redis does."""

from __future__ import annotations

import shlex

from redis import Connection, ResponseError

from tests.support.needs import needs
from tests.support.server_process import HOST, ServerProcess

LINES = """
    RPUSH jobs a b c d e f g h
    ZADD due 1 a 2 b 3 c 4 d 5 e
    XGROUP CREATE s g 0 MKSTREAM
    XADD s 1 a 1
    CONFIG SET maxmemory 1
    BLPOP jobs 1
    BLMPOP 1 1 jobs LEFT COUNT 2
    BZPOPMIN due 1
    BLMOVE jobs taken LEFT LEFT 1
    BRPOPLPUSH none taken 1
    LMOVE jobs taken LEFT LEFT
    LPUSH jobs x
    SET {s}:result:1 a EX 9
    ZPOPMIN due
    ZADD due 2 b
    XREADGROUP GROUP g w STREAMS s >
    XGROUP CREATECONSUMER s g other
    XGROUP CREATE s g 0
    XACK s g 1
    EVAL "redis.call('zpopmin', 'due') return redis.call('incr', 'n')" 0
    EVAL "return redis.call('incr', 'n')" 0
    EXPIRE n 9
    MULTI
    INCR n
    EXEC
    DEL n jobs
"""


def replies(server):
    connection, found = Connection(HOST, server.port, protocol=2), []
    for line in LINES.strip().splitlines():
        connection.send_command(*shlex.split(line))
        try:
            found.append((line, connection.read_response()))
        except ResponseError as error:
            found.append((line, str(error)))
    connection.disconnect()
    return found


@needs("redis-server")
def test_the_same_commands_are_refused(tmp_path):
    with (
        ServerProcess.start(tmp_path / "own", "--maxmemory-protect-jobs", "no") as own,
        ServerProcess.start_redis(tmp_path) as redis,
    ):
        assert replies(own) == replies(redis)

# ruff: noqa: E501 (a command is one line)
"""What a random client says to hashes and sets; grammar.py has the notation.

A random pick takes all members or none, or has one to choose from.
"""

COMMANDS = r"""
10 ( HSET | HSET | HMSET ) <hash> <name> <content> [<name> <content>]
 1 HSETNX <hash> <name> <content>
 2 HDEL <hash> <name> [<name>]
 2 ( HGET | HEXISTS | HSTRLEN ) <hash> <name>
 1 HMGET <hash> <name> <name>
 3 ( HGETALL | HGETALL | HKEYS | HVALS | HLEN ) <hash>
 2 HINCRBY <hash> <name> <number>
 2 HINCRBYFLOAT <hash> <name> ( 1.5 | -0.25 | 3e2 | 1e400 | inf | x )
 1 HSCAN <hash> 0 [MATCH <glob>] COUNT ( 1000 | 1000 | 0 ) [NOVALUES]
 1 HRANDFIELD <hash> ( 0 | 1000 | x )
 1 DEL one ; HSET one <name> <content> ; HRANDFIELD one [<count>] [WITHVALUES]
 3 HEXPIRE <hash> ( <seconds> | <seconds> | 0 | -1 ) [<expiry>] <names>
 1 HPEXPIRE <hash> <ms> <names> [<expiry>]
 1 HEXPIREAT <hash> ( {now_s+<seconds>} | 1 ) [<expiry>] <names>
 1 HPEXPIREAT <hash> ( {now_ms+<ms>} | 1 | 70368744177664 ) [<expiry>] <names>
 3 ( HPERSIST | HTTL | HPTTL | HEXPIRETIME | HPEXPIRETIME ) <hash> <names>
 1 HGETDEL <hash> <names>
 2 HGETEX <hash> [ ( <lifetime> | PERSIST ) ] <names> [PERSIST]
 3 HSETEX <hash> [ ( FNX | FXX ) ] [ ( <lifetime> | KEEPTTL ) ] FIELDS ( 1 | 2 <name> <content> ) <name> <content> [<lifetime>]

 8 SADD <set> <item> [<item>] [<item>]
 2 SREM <set> <item> [<item>]
 1 SISMEMBER <set> <item>
 1 SMISMEMBER <set> <item> <item>
 2 ( SMEMBERS | SCARD ) <set>
 2 SMOVE <set> <set> <item>
 3 ( SINTER | SUNION | SDIFF ) <set> <set> [<set>]
 3 ( SINTERSTORE | SUNIONSTORE | SDIFFSTORE ) <set> <set> [<set>]
 1 SINTERCARD ( 2 | 2 | <count> ) <set> <set> [LIMIT <count>]
 1 SSCAN <set> 0 [MATCH <glob>] COUNT ( 1000 | 1000 | 0 )
 1 ( SPOP | SRANDMEMBER ) <set> ( 0 | 1000 | x )
 1 DEL one ; SADD one <item> ; ( SPOP | SRANDMEMBER ) one [<count>]

 1 ( RENAME | RENAMENX ) ( <hash> | <set> ) ( <hash> | <set> )
 1 COPY ( <hash> | <set> ) ( <hash> | <set> ) [REPLACE]
 1 ( TYPE | TTL | WATCH ) ( <hash> | <set> )
 1 EXPIRE ( <hash> | <set> ) <seconds>
"""

RULES = {
    "hash": "h | h | h | h | h | h2 | h2 | set | k",
    "set": "set | set | set | set2 | set2 | set3 | h | k",
    "name": 'f | f | g | g | n | "" | {n*70}',
    "content": "<value> | 1 | -5 | 9223372036854775807",
    "names": "FIELDS ( 1 <name> | 1 <name> | 2 <name> <name> | 3 <name> <name> <name> | <count> <name> )",
    "lifetime": "EX <seconds> | PX <ms> | EXAT 4000000000 | PXAT 4000000000000 | EX 0",
    "item": '1 | 2 | -3 | 02 | a | b | "" | {e*70}',
    "glob": "* | f* | ? | 1*",
}

# Redis promises no order in these replies.
UNORDERED = frozenset(
    [
        "HGETALL",
        "HKEYS",
        "HVALS",
        "HSCAN",
        "HRANDFIELD",
        "SMEMBERS",
        "SINTER",
        "SUNION",
        "SDIFF",
        "SSCAN",
        "SPOP",
        "SRANDMEMBER",
    ]
)

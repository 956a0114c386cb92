# ruff: noqa: E501 (a command is one line)
"""What a random client says to sorted sets, and SORT; grammar.py has the notation.

A lexical range is defined only among equal scores, so each gets a sorted set of its own.
SORT gets a copy: in Redis it changes the encoding, which decides whether -0 is kept.
"""

COMMANDS = r"""
16 ZADD <zset> <scored>
 8 ZADD <zset> [ ( NX | XX | XX ) ] [ ( GT | LT ) ] [CH] [INCR] <scored>
 2 ZINCRBY <zset> <score> <ranked>
 2 ZREM <zset> <ranked> [<ranked>]
 1 ZCARD <zset>
 1 ZSCORE <zset> <ranked>
 1 ZMSCORE <zset> <ranked> <ranked>
 1 ZRANK <zset> <ranked> [WITHSCORE]
 1 ZREVRANK <zset> <ranked> [WITHSCORE]
 1 ZCOUNT <zset> <min> <max>
 3 ZRANGE <zset> <rank> <rank> [REV] [WITHSCORES]
 2 ZRANGE <zset> ( <min> <max> | <max> <min> REV ) BYSCORE [<window>] [WITHSCORES]
 1 ZREVRANGE <zset> <rank> <rank> [WITHSCORES]
 2 ZRANGEBYSCORE <zset> <min> <max> [WITHSCORES] [<window>]
 2 ZREVRANGEBYSCORE <zset> <max> <min> [<window>] [WITHSCORES]
 2 ZRANGESTORE <zset> <zset> ( <rank> <rank> [REV] | <min> <max> BYSCORE [<window>] )
 1 ZREMRANGEBYRANK <zset> <rank> <rank>
 1 ZREMRANGEBYSCORE <zset> <min> <max>
 1 DEL lex ; ZADD lex <level> ; ( ZRANGEBYLEX | ZREVRANGEBYLEX ) lex <lex> <lex> [<window>]
 1 DEL lex ; ZADD lex <level> ; ZRANGE lex <lex> <lex> BYLEX [REV] [<window>]
 1 DEL lex ; ZADD lex <level> ; ( ZLEXCOUNT | ZREMRANGEBYLEX ) lex <lex> <lex>
 1 ZPOPMIN <zset> [<count>]
 1 ZPOPMAX <zset> [<count>]
 1 ZMPOP <zsets> ( MIN | MAX ) [COUNT <count>]
 1 BZPOPMIN <zset> [<zset>] <until>
 1 BZPOPMAX <zset> [<zset>] <until>
 1 BZMPOP <until> <zsets> ( MIN | MAX ) [COUNT <count>]
 2 ZUNION <weighed> [<aggregate>] [WITHSCORES] [WITHSCORES]
 2 ZINTER <weighed> [<aggregate>] [WITHSCORES] [WITHSCORES]
 1 ZDIFF <zsets> [WITHSCORES]
 1 ZUNIONSTORE <zset> <weighed> [<aggregate>]
 1 ZINTERSTORE <zset> <weighed> [<aggregate>]
 1 ZDIFFSTORE <zset> <zsets>
 1 ZINTERCARD <zsets> [LIMIT <count>]
 2 COPY <zset> copy REPLACE ; SORT copy [ BY ( nosort | w* ) ] [<window>] [GET #] [GET w*] [DESC] [STORE sorted]
 1 SORT_RO ( copy | sorted ) ALPHA [<window>] [GET w*->f] [ ( ASC | DESC ) ]
 1 SET ( wa | wb | w1 ) ( <score> | <score> | x )
"""

RULES = {
    "zset": "z | z | z | z | y | y | y | k | none",
    "zsets": "1 <zset> | 2 <zset> <zset> | 3 <zset> <zset> <zset>",
    "weighed": "<zsets> | 1 <zset> WEIGHTS <score> | 2 <zset> <zset> WEIGHTS <score> <score>",
    "aggregate": "AGGREGATE ( SUM | MIN | MAX | COUNT )",
    "scored": "<score> <ranked> | <score> <ranked> | <score> <ranked> <scored>",
    "score": "0 | 1 | 1 | 2 | 3 | -1 | -0 | 2.5 | 0.1 | 1e-7 | 1e23 | 1766736077.123456 | 0x10 | inf | -inf",
    "ranked": 'a | aa | b | c | d | 1 | 10 | 2.5 | ""',
    "rank": "0 | 0 | 1 | 2 | 5 | -1 | -1 | -2 | -100 | 100",
    "min": "-inf | -inf | <score> | (<score>",
    "max": "+inf | +inf | <score> | (<score>",
    "window": "LIMIT ( 0 | 0 | 1 | 2 | 9 | -1 ) <count>",
    "level": r'0 <ranked> 0 "a\x00" | 0 <ranked> <level> | 0 <ranked> <level>',
    "lex": r'- | - | + | + | (a | (c | "(" | "\x5b" | "\x5ba" | "\x5bb" | "\x5bd"',
}

"""What a random client says to lists; grammar.py has the notation.

Elements of 9,000 bytes make a short list span several chunks.
"""

COMMANDS = r"""
 8 LPUSH <list> <elements>
 8 RPUSH <list> <elements>
 1 LPUSHX <list> <elements>
 1 RPUSHX <list> <elements>
 2 LPOP <list> [<count>]
 2 RPOP <list> [<count>]
 1 LMPOP <lists> <side> [COUNT <count>]
 2 LMOVE <list> <list> <side> <side>
 1 RPOPLPUSH <list> <list>
 2 BLPOP <list> [<list>] <until>
 2 BRPOP <list> [<list>] <until>
 1 BLMPOP <until> <lists> <side> [COUNT <count>]
 2 BLMOVE <list> <list> <side> <side> <until>
 1 BRPOPLPUSH <list> <list> <until>
 1 LLEN <list>
 2 LINDEX <list> <index>
 2 LSET <list> <index> <element>
 4 LRANGE <list> ( 0 -1 | <index> <index> )
 1 LTRIM <list> <index> <index>
 2 LREM <list> <index> <element>
 2 LINSERT <list> ( BEFORE | AFTER ) <element> <element>
 3 LPOS <list> <element> [RANK <index>] [COUNT <count>] [MAXLEN <count>]
 1 RENAME <list> <list>
 1 COPY <list> <list> [DB <db>] [REPLACE]
 1 MOVE <list> <db>
 1 DEL <list>
 1 WATCH <list>
"""

RULES = {
    "list": "l | l | l | l | m | m | m | o | k",
    "lists": "1 <list> | 2 <list> <list> | <count> <list> <list>",
    "side": "LEFT | RIGHT",
    "until": "0 | 0 | 1000000.5",
    "element": r'a | a | b | c | 1 | "" | "\r\n" | {x*9000} | {y*9000} | {y*9000}',
    "elements": "<element> | <element> <elements> | <element> <element> <elements>",
    "index": "0 | 0 | 1 | 2 | 3 | 7 | 100 | -1 | -1 | -2 | -3 | -7 | -100",
}

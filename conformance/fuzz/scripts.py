# ruff: noqa: E501 (a command is one line)
"""What a random client says in Lua; grammar.py has the notation.

``<lua>`` is a random script, and ``<library>`` a library with one function. No script
shows an address, the sign of a zero or of a NaN, or the order of a set.
"""

from __future__ import annotations

import re
from random import Random

COMMANDS = r"""
20 ( EVAL | EVAL | EVAL | EVAL_RO ) <lua> 2 <string> <key> <value> <number>
 1 EVAL <lua> <count> <string> <string> <value>
 2 FUNCTION LOAD REPLACE <library> ; ( FCALL | FCALL | FCALL_RO ) f 2 <string> <key> <value> <number>
"""

_LUA = {
    "script": "return <any> | return <any> | return {<any>,<any>} | <call> return <any> | local v=<any> return {type(v),v} | redis.setresp(3) return <call> | redis.setresp(3) return cjson.encode(<call>) | return {pcall(function() local v=<any> return v end)} | <call> error(<thrown>)",
    "any": "<plain> | <plain> | <call> | <call> | <json> | <msgpack> | <bits> | <record> | <tagged>",
    "plain": "<number> | <text> | <table> | true | false",
    "number": "0 | 1 | -1 | 3 | 42.9 | -2.5 | 0.1 | 127 | 128 | -33 | 255 | 65536 | -32769 | 2^31 | 2^32+5 | 2^53 | 7365655646339075 | 1e15 | 1e-7 | 1e17 | 1e19 | 1.5e300 | 1/0",
    "text": r"'' | 'a' | '12' | '1.5' | 'a/b' | '\0\n\127\200' | 'ERR x' | string.rep('x',40) | string.rep('y',300) | KEYS[1] | ARGV[1] | ARGV[2]",
    "table": "{} | {<plain>} | {<plain>,<plain>,<plain>} | {a=<plain>} | {a=<plain>,bb=<plain>,c=1} | {<plain>,nil,<plain>} | {[1]=1,[<index>]=<plain>} | {1,x=<plain>}",
    "index": "0 | 2 | 5 | 20 | -1 | 1.5",
    "thrown": "'x' | 'x',0 | {err='MY x'} | redis.error_reply('x') | {} | 3",
    "tagged": "{ok=<text>} | {err='MY x'} | redis.status_reply(<plain>) | redis.error_reply('MY x') | {double=<number>} | {map={a=<plain>}} | {set={a=1}} | {big_number='12'} | redis.sha1hex(<text>)",
    "call": "redis.call(<command>) | redis.call(<command>) | redis.pcall(<command>).err | pcall(redis.call,<command>)",
    "command": "'set',KEYS[1],<word> | 'set',KEYS[1],<word>,'get' | 'GET',KEYS[1] | 'get',KEYS[2] | 'incrby',KEYS[1],<word> | 'append',KEYS[1],<word> | 'mget',KEYS[1],KEYS[2],'n' | 'echo',<plain> | 'del',KEYS[1] | 'type',KEYS[2] | 'xlen',KEYS[2] | 'xrange',KEYS[2],'-','+','count',3 | 'xread','count',2,'block',0,'streams',KEYS[2],0 | 'rpush','lua-list',<word> | 'blpop','lua-list',0 | 'lrange','lua-list',0,-1 | 'zadd','lua-zset',<number>,<text> | 'zrange','lua-zset',0,2,'withscores' | 'zscore','lua-zset','a' | 'hset','lua-hash','f',<word> | 'hgetall','lua-hash' | 'select',1 | 'multi' | 'nothing' | 'get'",
    "word": "<number> | <text>",
    "json": "cjson.encode(<plain>) | cjson.decode('<document>') | cjson.encode(cjson.decode('<document>')) | cjson.decode(string.sub('<document>',1,<index>))",
    "document": r'1 | -12.5e1 | 0x10 | +1 | 01 | true | null | tru | "" | "a\\n\\u00e9" | "\\ud83d\\ude00" | "\\ud800" | "\\x" | [] | {} | [<document>] | [<document>, <document>] | [<document>,] | {"a":<document>} | {"b":<document>,"a":<document>,"cc":3} | {"a" <document>}',
    "msgpack": r"cmsgpack.pack(<plain>) | cmsgpack.pack(<plain>,<plain>) | cjson.encode({cmsgpack.unpack(cmsgpack.pack(<plain>))}) | cmsgpack.unpack(string.sub(cmsgpack.pack(<plain>),1,<index>)) | cmsgpack.unpack_one(cmsgpack.pack(<plain>,1)) | cmsgpack.unpack('\193')",
    "bits": "bit.<operator>(<word>,<number>) | bit.tohex(<number>,<index>) | bit.bnot(<number>) | bit.bswap(<number>) | bit.tobit(<number>)",
    "operator": "band | bor | bxor | lshift | rshift | arshift | rol | ror",
    "record": "struct.pack('<layout>',<number>,<word>) | struct.unpack('<layout>',<text>) | struct.size('<layout>')",
    "layout": "<option> | <option><option> | ><option><option> | !4<option>x<option>",
    "option": "b | B | h | H | i | I | i3 | l | T | f | d | s | c | c2 | c0 | z",
}
_RULE = re.compile(r"<(\w+)>")
_FLAGS = ("", "", "", "", "no-writes", "allow-oom")


def script(random: Random) -> str:
    flags = random.choice(_FLAGS)
    shebang = f"#!lua flags={flags}\n" if flags else ""
    return _token(shebang + _expand(random, "script"))


def library(random: Random) -> str:
    flags = random.choice(("", "'no-writes'"))
    return _token(
        f"#!lua name=l\nredis.register_function{{function_name='f',flags={{{flags}}},"
        f"callback=function(KEYS,ARGV) {_expand(random, 'script')} end}}"
    )


def _expand(random: Random, rule: str, depth: int = 0) -> str:
    """Deep down the first choice is taken, which ends the recursion."""
    choices = _LUA[rule].split(" | ")
    chosen = choices[0] if depth > 7 else random.choice(choices)
    return _RULE.sub(lambda found: _expand(random, found[1], depth + 1), chosen)


def _token(text: str) -> str:
    """Quote the text as one word of a case, without a space."""
    return '"{}"'.format(re.sub(r'[ \n"\\]', lambda c: f"\\x{ord(c[0]):02x}", text))

"""Random inputs for the parser: valid and malformed requests; half are corrupted."""

from __future__ import annotations

from random import Random

# fmt: off
_COMMANDS = (
    b"PING", b"ECHO hi", b"SET k v", b"GET k", b"DEL k s", b"TYPE s", b"EXISTS k k",
    b"XADD s 1-1 f v", b"XADD s 5 f v g w", b"XRANGE s - +", b"XLEN s", b"XDEL s 1-1",
    b"XGROUP CREATE s g 0 MKSTREAM", b"XREADGROUP GROUP g c STREAMS s >",
    b"XACK s g 1-1 5", b"XPENDING s g", b"MULTI", b"EXEC", b"DISCARD", b"WATCH k",
    b"FLUSHALL", b"SELECT 1", b"QUIT", b"RESET", b"FOO bar", b"XREAD STREAMS s 0",
    b"XREAD BLOCK 0 STREAMS s $", b"XCFGSET s DUE-FIELD d UNIQUE-FIELD f", b"XCFGGET s",
    b"XADD s * d +5000 f v", b"XSCHEDULE LIST s - + COUNT 2", b"XACKADD s g 5 s f v",
    b"XCRON SET s c 0\t0\t*\t*\t* TZ UTC FIELDS f v", b"XCRON LIST s",
    b"XADDONCE s {s}:once:a 9999999 n 7 f v",
    b"XJOB FINISH s g {s}:felixresp-history 2 5 r s",
    b"XGROUP CONFIG SET s g key-field f priority-field g",
)
_WORDS = (
    b"", b"a", b"\r\n", b"\r\n$", b"\r\n+", b"*1\r\n$1\r\na\r\n", b"$3", b"*",
    b"\n*\r\n", b"\x00", b"\xff\xfe", b"x" * 70, b"x" * 5000, b'"', b"'", b"\\x0",
)
# Where a reader of requests may go wrong: other types, odd lengths, odd line ends.
_PIECES = (
    b"*1\r\n", b"*0\r\n", b"*-1\r\n", b"*2\r\n$1\r\na\r\n", b"*01\r\n", b"* 1\r\n",
    b"*1000000000\r\n", b"*99999999999\r\n", b"*x\r\n", b"*1\n", b"*1\rx$4\rxPINGxx",
    b"$4\r\nPING\r\n", b"$0\r\n\r\n", b"$-1\r\n", b"$99999999999\r\n", b"$x\r\n",
    b"$\r\n", b"%1\r\n", b"~2\r\n", b">1\r\n", b"|1\r\n", b":1\r\n", b",1.5\r\n",
    b"(12\r\n", b"#t\r\n", b"_\r\n", b"+OK\r\n", b"-ERR\r\n", b"=8\r\ntxt:abcd\r\n",
    b"!1\r\nx\r\n", b"PING\r\n", b"PING a\n", b"\r\n", b"\n", b'SET "a b" \'c\'\r\n',
    b'ECHO "a\r\n', b'ECHO "\\x41\\n"\r\n', b'"a"b\r\n', b"\r", b" ", b"\x00",
)
# fmt: on
_BYTES = b"\r\n*$:+-_\"'\\ \0019x~%>|(=#!,\xff"


def request(words: list[bytes]) -> bytes:
    bulks = [b"$%d\r\n%b\r\n" % (len(word), word) for word in words]
    return b"*%d\r\n" % len(words) + b"".join(bulks)


def make(chance: Random) -> bytes:
    """A few requests and other pieces; half of them damaged."""
    parts = []
    for _ in range(chance.choice((1, 1, 2, 3, 6))):
        kind = chance.random()
        if kind < 0.6:
            parts.append(request(chance.choice(_COMMANDS).split(b" ")))
        elif kind < 0.8:
            parts.append(request(chance.choices(_WORDS, k=chance.randint(1, 4))))
        else:
            parts.append(chance.choice(_PIECES))
    data = b"".join(parts)
    return _damaged(data, chance) if chance.random() < 0.5 else data


def _damaged(data: bytes, chance: Random) -> bytes:
    for _ in range(chance.choice((1, 1, 2, 4))):
        start = chance.randrange(len(data) + 1)
        end = start + chance.choice((0, 0, 1, 1, 2, 8))
        match chance.randrange(4):
            case 0:
                new = b""
            case 1:
                new = bytes(chance.choices(_BYTES, k=chance.randint(1, 3)))
            case 2:
                new = chance.choice(_PIECES)
            case _:
                new = data[start:end] * 2
        data = data[:start] + new + data[end:]
    return data


def cuts(data: bytes, chance: Random) -> list[bytes]:
    """The bytes in pieces: byte by byte, or a few."""
    if len(data) < 200 and chance.random() < 0.3:
        return [data[at : at + 1] for at in range(len(data))]
    edges = sorted(chance.randrange(len(data) + 1) for _ in range(chance.randint(1, 5)))
    return [data[a:b] for a, b in zip([0, *edges], [*edges, len(data)], strict=True)]

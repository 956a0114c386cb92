"""Python ports of the Lua scripts of redis-py's Lock, statement by statement.

Key 1 is the lock, and argument 1 the holder's token. Since redis-py 8, a non-positive
time leaves the lock unchanged; before that, it released the lock.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial

from felixresp.commands.error_texts import (
    LUA_ADDS_TEXT,
    LUA_COMPARES_NIL,
    LUA_COMPARES_WITH_NIL,
)
from felixresp.commands.scripts.script_run import ScriptRun

Script = Callable[[ScriptRun], int]


def _release(run: ScriptRun) -> int:
    """Release the lock; return 0 if it is free or held with another token."""
    if not _is_held(run):
        return 0
    run.call(6, b"del", run.key(1))
    return 1


def _extend(run: ScriptRun, *, only_positive: bool) -> int:
    """Set the TTL to argument 2 (ms), or add that to it if argument 3 is ``0``."""
    if not _is_held(run):
        return 0
    left_ms = run.call(6, b"pttl", run.key(1))
    assert isinstance(left_ms, int)
    if left_ms < 0:
        return 0
    time = run.argument(2)
    if run.argument(3) == b"0":
        more_ms = _number(time)
        if more_ms is None:
            raise run.lua_failure(16, LUA_ADDS_TEXT)
        time = _format_number(more_ms + left_ms)
    if only_positive:
        ttl_ms = _number(time)
        if ttl_ms is None:
            raise run.lua_failure(18, LUA_COMPARES_NIL)
        if ttl_ms <= 0:
            return 1
    run.call(21 if only_positive else 18, b"pexpire", run.key(1), time)
    return 1


def _reacquire(run: ScriptRun, *, only_positive: bool) -> int:
    """Reset the TTL to argument 2 (ms)."""
    if not _is_held(run):
        return 0
    time = run.argument(2)
    if only_positive:
        ttl_ms = _number(time)
        if ttl_ms is None:
            raise run.lua_failure(6, LUA_COMPARES_WITH_NIL)
        if not ttl_ms > 0:  # A NaN is not positive.
            return 1
    run.call(7 if only_positive else 6, b"pexpire", run.key(1), time)
    return 1


def _is_held(run: ScriptRun) -> bool:
    token = run.call(2, b"get", run.key(1))
    return token is not None and token == run.argument(1)


def _number(arg: bytes | None) -> float | None:
    """Parse a number as Lua does, except for hexadecimal; None if invalid."""
    if arg is None or b"_" in arg:
        return None
    try:
        return float(arg)
    except ValueError:
        return None


def _format_number(number: float) -> bytes:
    """Format a number; whole ones as integers, because the commands require that."""
    return b"%d" % number if number.is_integer() else repr(number).encode()


SCRIPTS: Mapping[bytes, Script] = {  # By the SHA1 of the script's source.
    b"c3f8721cbb97f72bc19e972846bd7aaf91901658": _release,
    b"a4e8783852e6b949f9ef3a97212805108459a890": partial(_extend, only_positive=False),
    b"f335028e570b0f7f958d558097d9857b8dd9b09b": partial(_extend, only_positive=True),
    b"1cac51482acf5858da00f6d685d68f886cd6b6b2": partial(
        _reacquire, only_positive=False
    ),
    b"86adac77e1e4eac7090cbbe12386ad98a2b4124c": partial(
        _reacquire, only_positive=True
    ),
}

"""Python ports of the Lua scripts of redis-py's Lock, statement by statement.

They need no Lua, so a Lock also works for clients that may not run scripts.
Key 1 is the lock, and argument 1 the holder's token. Since redis-py 8, a non-positive
time leaves the lock unchanged; before that, it released the lock.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from felixresp.commands.error_texts import (
    LUA_ADDS_TEXT,
    LUA_COMPARES_NIL,
    LUA_COMPARES_WITH_NIL,
    SCRIPT_ARGUMENT_MISSING,
    CommandError,
    lua_failure,
)
from felixresp.commands.scripts.script_run import CallError, ScriptRun
from felixresp.protocol.reply import Reply


class LockCall:
    """KEYS, ARGV and redis.call. Each error names its line in the Lua source."""

    def __init__(
        self, run: ScriptRun, keys: Sequence[bytes], arguments: Sequence[bytes]
    ) -> None:
        self._run = run
        self._keys = keys
        self._arguments = arguments

    def key(self, number: int) -> bytes | None:
        return self._keys[number - 1] if number <= len(self._keys) else None

    def argument(self, number: int) -> bytes | None:
        return self._arguments[number - 1] if number <= len(self._arguments) else None

    def call(self, line: int, *argv: bytes | None) -> Reply:
        request = [arg for arg in argv if arg is not None]
        if len(request) < len(argv):
            raise self._failure(line, SCRIPT_ARGUMENT_MISSING)
        try:
            return self._run.call(request)
        except CallError as error:
            raise self._failure(line, error.text) from None

    def lua_failure(self, line: int, text: bytes) -> CommandError:
        return self._failure(line, lua_failure(text, line))

    def _failure(self, line: int, text: bytes) -> CommandError:
        return self._run.failure(text, b"@user_script:%d" % line)


def _release(run: LockCall) -> int:
    """Release the lock; return 0 if it is free or held with another token."""
    if not _is_held(run):
        return 0
    run.call(6, b"del", run.key(1))
    return 1


def _extend(run: LockCall, *, only_positive: bool) -> int:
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


def _reacquire(run: LockCall, *, only_positive: bool) -> int:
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


def _is_held(run: LockCall) -> bool:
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


# By the SHA1 of the script's source.
SCRIPTS: Mapping[bytes, Callable[[LockCall], int]] = {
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

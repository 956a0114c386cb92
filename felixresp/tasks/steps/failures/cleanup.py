"""Tell a step that cleans up in a ``finally`` from a step that handles an exception.

Python sets ``sys.exception()`` in both, so this reads the callers' bytecode. In doubt a
step is a handler: to retry after an undo is worse than not to retry.
"""

from __future__ import annotations

import dis
import inspect
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import lru_cache
from types import CodeType, FrameType
from typing import Literal

# These only pass the call on.
_LIBRARIES = "felixresp.tasks.", "asyncio.", "concurrent.futures."
_BRANCHES = "_IF_", "FOR_ITER", "GET_ANEXT", "POP_EXCEPT", "RERAISE"


def stack() -> Iterator[FrameType]:
    """Yield the calling frames, from the innermost."""
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        yield frame


def is_cleanup() -> bool:
    """Tell whether the calling step would be the same without the current exception.

    It is if no branch lies between it and the start of a ``finally`` or ``__exit__``.
    """
    for frame in stack():
        if not frame.f_globals.get("__name__", "").startswith(_LIBRARIES):
            found = _look_back(frame.f_code, frame.f_lasti)
            if found != "start of function":
                return found == "finally"
    return False


def has_left_its_handlers(error: BaseException) -> bool:
    """In a cleanup: tell whether that surrounds the place where the error was raised.
    Otherwise it is within a handler of the error."""
    trace = error.__traceback__  # It begins in the last frame that has caught it.
    if trace is None or trace.tb_frame not in stack():
        return True
    code, offset = trace.tb_frame.f_code, trace.tb_frame.f_lasti
    if _look_back(code, offset) != "finally":
        return False
    starts = (
        one for one in dis.get_instructions(code) if one.opname == "PUSH_EXC_INFO"
    )
    start = max(one.offset for one in starts if one.offset <= offset)
    return start in _handlers(code, trace.tb_lasti)


def replaces(error: BaseException, caught: BaseException) -> bool:
    """Tell whether a handler of ``caught`` has raised the error with ``raise``. That is
    not so for a call that fails there, or for a cleanup."""
    trace, handler = error.__traceback__, caught.__traceback__
    if error.__context__ is not caught or not (trace and handler):
        return False
    while trace.tb_next:
        trace = trace.tb_next
    code, offset = trace.tb_frame.f_code, trace.tb_lasti
    return (
        trace.tb_frame is handler.tb_frame
        and dis.opname[code.co_code[offset]] == "RAISE_VARARGS"
        and _look_back(code, offset) != "finally"
    )


def _handlers(code: CodeType, offset: int) -> Iterator[int]:
    """Yield the offsets that an exception at this one passes, unless it is caught."""
    entries = getattr(dis.Bytecode(code), "exception_entries", ())
    for _ in entries:
        targets = [one.target for one in entries if one.start <= offset < one.end]
        if not targets:
            return
        yield (offset := targets[0])


@lru_cache(1024)
def _look_back(
    code: CodeType, offset: int
) -> Literal["finally", "condition", "start of function"]:
    instructions = list(dis.get_instructions(code))
    reassigned = _reassigned(instructions)
    following = ""
    for one in reversed([one for one in instructions if one.offset <= offset]):
        if one.opname == "PUSH_EXC_INFO":
            is_bare_except = following == "POP_TOP"
            return "condition" if is_bare_except else "finally"
        if any(part in one.opname for part in _BRANCHES):  # Also ``except Error``.
            return "condition"
        if reassigned.intersection(_variables(one, "LOAD")):  # Such as ``is_paid``.
            return "condition"
        following = one.opname
    return "start of function"


def _reassigned(instructions: Sequence[dis.Instruction]) -> set[str]:
    """Return the variables that are assigned in several places of the source."""
    places = {
        (name, one.positions)
        for one in instructions
        for name in _variables(one, "STORE")
    }
    counts = Counter(name for name, _ in places)
    return {name for name, count in counts.items() if count > 1}


def _variables(instruction: dis.Instruction, action: str) -> list[str]:
    """Return the local variables that the instruction loads or stores. It may have two,
    as STORE_FAST_LOAD_FAST does."""
    if instruction.opcode not in (*dis.haslocal, *dis.hasfree):
        return []
    names = instruction.argval
    words = instruction.opname.split("_")
    actions = [word for word in words if word in ("LOAD", "STORE")]
    pairs = zip(actions, [names] if isinstance(names, str) else names, strict=False)
    return [name for does, name in pairs if does == action]

"""Tell from its text whether an SQL statement may change the database."""

from __future__ import annotations

import re

_LINE_COMMENTS_AND_QUOTES = re.compile(r"""--.*|'[^']*'|"[^"]*"|`[^`]*`""")
# An unclosed "/*" takes the rest whole, or each further one would search it for "*/".
_COMMENTS_AND_QUOTES = re.compile(
    rf"{_LINE_COMMENTS_AND_QUOTES.pattern}|/\*(?s:.*?\*/|(?P<unclosed>.*))"
)
_READ = re.compile(
    r"[\s(]*(SELECT|WITH|VALUES|TABLE|SHOW|EXPLAIN|DESCRIBE|PRAGMA|DECLARE|FETCH|CLOSE"
    r"|SET|LOCK|SAVEPOINT|RELEASE|ROLLBACK)\b"
)
# What begins as a read can have a write inside, as WITH can. FOR UPDATE only locks.
_WRITE = re.compile(r"\b(INTO|DELETE|(?<!FOR )(?<!KEY )UPDATE)\b")


def may_write(statement: str) -> bool:
    """Tell whether the statement writes, or is of an unknown kind.

    A function that a SELECT calls is taken to only read.
    """
    text = " ".join(_COMMENTS_AND_QUOTES.sub(_blanked, statement).upper().split())
    return not _READ.match(text) or bool(_WRITE.search(text))


def _blanked(found: re.Match[str]) -> str:
    if found["unclosed"] is None:
        return " "
    return _LINE_COMMENTS_AND_QUOTES.sub(" ", found[0])

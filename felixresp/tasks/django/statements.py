"""Tell from its text whether an SQL statement may change the database."""

from __future__ import annotations

import re

_COMMENTS_AND_QUOTES = re.compile(r"""--.*|/\*(?s:.*?)\*/|'[^']*'|"[^"]*"|`[^`]*`""")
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
    text = " ".join(_COMMENTS_AND_QUOTES.sub(" ", statement).upper().split())
    return not _READ.match(text) or bool(_WRITE.search(text))

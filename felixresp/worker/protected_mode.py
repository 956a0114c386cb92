"""Let redis-py report that the server's protected-mode refuses this machine.

While it sets a connection up, redis-py ignores ordinary error replies. It would then
report only that the server has closed the connection, without the server's advice.
"""

from __future__ import annotations

from functools import cache
from types import ModuleType

from redis.exceptions import AuthenticationError


class ProtectedModeError(AuthenticationError):
    """The reply DENIED. As with a wrong password, a retry does not help."""


@cache
def parser_class(module: ModuleType) -> type:
    """Return the ``parser_class`` for the connections of ``module``, which is
    redis.connection or redis.asyncio.connection."""
    default = module.DefaultParser
    errors = {**default.EXCEPTION_CLASSES, "DENIED": ProtectedModeError}
    return type(default.__name__, (default,), {"EXCEPTION_CLASSES": errors})

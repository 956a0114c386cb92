"""Connections on which a transient error reply is a connection error.

Celery's worker and kombu's producers retry those. Any other error ends a worker.
"""

from __future__ import annotations

from typing import Any

import redis

from felixresp.worker.client import is_transient
from felixresp.worker.fail_fast import on_connect


class UnavailableError(redis.ConnectionError, redis.ResponseError):
    """A reply such as TRYAGAIN."""


class Connection(redis.Connection):
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        kwargs["redis_connect_func"] = on_connect
        super().__init__(*args, **kwargs)  # type: ignore[no-untyped-call]

    def read_response(self, *args: Any, **kwargs: Any) -> Any:
        try:
            return super().read_response(*args, **kwargs)
        except redis.ResponseError as error:
            if is_transient(error):
                raise UnavailableError(*error.args) from None
            raise


class SSLConnection(Connection, redis.SSLConnection):
    pass

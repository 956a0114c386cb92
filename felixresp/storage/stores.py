"""Choose the store: the local one for a directory, or another by its URL."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Protocol

from felixresp.config import Settings
from felixresp.redaction import has_misplaced_password
from felixresp.storage.base import Store, StoreError
from felixresp.storage.checkpoint.checkpoint import Image
from felixresp.storage.local.store import JournalStore

_URL = re.compile(r"([a-z][a-z0-9+.-]*)://", re.IGNORECASE)
_MISTYPED = (
    "the URL of the store cannot be read; write"
    " postgresql://USER:PASSWORD@HOST:PORT/DATABASE?NAME=VALUE&NAME=VALUE, and in a"
    " password, write @ as %40, / as %2F, ? as %3F and # as %23"
)


class CheckpointedStore(Store, Protocol):
    """A store that outlives the process."""

    @property
    def image(self) -> Image:
        """The last checkpoint, while the store is open."""
        ...


def _postgresql(settings: Settings) -> CheckpointedStore:
    try:
        # An optional dependency, and slow to import.
        from felixresp.storage.postgresql import connecting, store  # noqa: PLC0415
    except ImportError:
        msg = "a store in PostgreSQL needs asyncpg: pip install asyncpg"
        raise StoreError(msg) from None
    allowed = settings.store_allow.split()
    address = connecting.Address(settings.store, allowed)
    settings.store = address.shown  # Clients can read this setting: hide the password.
    return store.PostgresStore(address, settings, asyncio.get_running_loop())


# By URL scheme, in lower case.
_STORES: Mapping[str, Callable[[Settings], CheckpointedStore]] = {
    "postgresql": _postgresql,
    "postgres": _postgresql,
}


def is_url(location: str) -> bool:
    return _URL.match(location) is not None


def choose_store(settings: Settings) -> CheckpointedStore:
    """Return the unopened store for ``store``, or else ``dir``. Raises StoreError."""
    if not settings.store:
        if is_url(settings.dir):  # Do not echo it: it may hold a password.
            msg = "--dir takes a directory; a URL goes to --store"
            raise StoreError(msg)
        return JournalStore(Path(settings.dir), settings)
    url = _URL.match(settings.store)
    factory = _STORES.get(url[1].lower()) if url else None
    if factory is None:
        msg = "--store takes postgresql://USER@HOST/DATABASE; a directory goes to --dir"
        raise StoreError(msg)
    if has_misplaced_password(settings.store):
        raise StoreError(_MISTYPED)
    return factory(settings)

"""Choose the store: the local one for a directory, or another by its URL."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from felixresp.config import Settings
from felixresp.redaction import has_misplaced_password
from felixresp.shard_map import Shard
from felixresp.storage.base import (
    RestoreMarker,
    Sharded,
    Store,
    StoreError,
    TargetCheck,
)
from felixresp.storage.checkpoint.checkpoint import Image
from felixresp.storage.local.disk import Disk, Lock
from felixresp.storage.local.restore_marker import MarkerFile
from felixresp.storage.local.shards.shard_file import (
    ShardFile,
    check_folder,
    check_unmapped,
    has_map,
    has_own_data,
    read_map,
    shard_directory,
)
from felixresp.storage.local.shards.shared_disk import SharedDisk
from felixresp.storage.local.store import JournalStore
from felixresp.storage.survey import StoredMap
from felixresp.system.extras import install_hint

if TYPE_CHECKING:
    from felixresp.storage.postgresql.connection.connecting import Address

_POSTGRESQL = ("postgresql", "postgres")  # URL schemes.
_URL = re.compile(r"([a-z][a-z0-9+.-]*)://", re.IGNORECASE)
_MISTYPED = (
    "the URL of the store cannot be read; write"
    " postgresql://USER:PASSWORD@HOST:PORT/DATABASE?NAME=VALUE&NAME=VALUE, and in a"
    " password, write @ as %40, / as %2F, ? as %3F, # as %23 and % as %25"
)


class CheckpointedStore(Store, Protocol):
    """A store that outlives the process."""

    # Set by a restore or move. The store then opens even if it is marked unfinished.
    check_target: TargetCheck | None

    @property
    def image(self) -> Image:
        """The last checkpoint, while the store is open."""
        ...


def is_url(location: str) -> bool:
    return _URL.match(location) is not None


def choose_store(settings: Settings, shard: Shard | None = None) -> CheckpointedStore:
    """Return the unopened store for ``store``, or else ``dir``; with ``shard``, that
    shard's. Raises StoreError."""
    if not settings.store:
        folder = _folder(settings, shard)
        return JournalStore(folder, settings, shared=_shared_disk(settings, shard))

    address = postgresql_address(settings)
    from felixresp.storage.postgresql.store import PostgresStore  # noqa: PLC0415

    settings.store = address.shown  # Clients can read this setting: hide the password.
    loop = asyncio.get_running_loop()
    if shard is None:
        return PostgresStore(address, settings, loop)
    own = address.of_shard(shard.id, shard.place)
    map_address = address.of_shard(0) if shard.place else own
    return PostgresStore(own, settings, loop, map_address)


def open_map(settings: Settings) -> StoredMap:
    """Return the shard map of ``store``, or else ``dir``. Raises StoreError."""
    if not settings.store:
        return ShardFile(_directory(settings))
    address = postgresql_address(settings)
    from felixresp.storage.postgresql.shards.shard_table import ShardTable  # noqa: PLC0415

    return ShardTable(address.of_shard(0), settings.node_name, settings.extra_lease_s)


def open_marker(settings: Settings) -> RestoreMarker:
    """Return the restore marker of ``store``, or else ``dir``. Raises StoreError.

    A directory without a store is marked at once, before the store's files exist.
    Otherwise a server could start on the empty store that an interrupted run leaves.
    """
    if settings.store:
        address = postgresql_address(settings)
        from felixresp.storage.postgresql.restore_marker import MarkerRow  # noqa: PLC0415

        return MarkerRow(address)

    directory = _directory(settings)
    marker, lock = MarkerFile(directory), Lock(directory, Disk())
    try:
        if not (has_map(directory) or has_own_data(directory)):
            check_unmapped(directory)
            marker.write({})
    finally:
        lock.release()
    return marker


def _folder(settings: Settings, shard: Shard | None) -> Path:
    directory = _directory(settings)
    if not has_map(directory):
        check_unmapped(directory)
    elif shard is None:
        raise Sharded(settings.dir)
    if shard is None:
        return directory

    found = read_map(directory)
    if shard[:3] not in [row[:3] for row in found.shards]:
        msg = (
            f"{directory} has grown or lost its map since this node started; restart"
            " the node"
        )
        raise StoreError(msg)
    if has_map(directory):
        check_folder(directory, found, shard)
    return shard_directory(directory, shard.id)


def _shared_disk(settings: Settings, shard: Shard | None) -> SharedDisk | None:
    directory = _directory(settings)
    if shard is None or not has_map(directory):
        return None
    return SharedDisk(directory, shard.id, len(read_map(directory).shards))


def _directory(settings: Settings) -> Path:
    if is_url(settings.dir):  # Do not echo the URL: it may hold a password.
        msg = "--dir takes a directory; a URL goes to --store"
        raise StoreError(msg)
    return Path(settings.dir)


def postgresql_address(settings: Settings) -> Address:
    """Return the address in ``store``. Raises StoreError."""
    url = _URL.match(settings.store)
    if url is None or url[1].lower() not in _POSTGRESQL:
        msg = "--store takes postgresql://USER@HOST/DATABASE; a directory goes to --dir"
        raise StoreError(msg)
    if has_misplaced_password(settings.store):
        raise StoreError(_MISTYPED)

    try:
        # An optional dependency, and slow to import.
        from felixresp.storage.postgresql.connection.connecting import Address  # noqa: PLC0415
    except ImportError:
        msg = f"a store in PostgreSQL needs asyncpg: {install_hint('postgresql')}"
        raise StoreError(msg) from None
    return Address(settings.store, settings.store_allow.split())

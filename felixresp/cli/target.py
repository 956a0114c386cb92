"""The store that ``restore`` or ``move`` fills.

The store is marked as unfinished once it is known to be empty, and until the tool
succeeds, so that no server starts on a part of the data. Another run deletes what a
failed one has left.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial

from felixresp.cli.offline_store import has_data, open_store, settings_for
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.shard_map import Shard
from felixresp.storage.base import Sharded, StoreError
from felixresp.storage.filling import writing
from felixresp.storage.stores import CheckpointedStore, open_marker, postgresql_address
from felixresp.system.transfer_report import TransferReport

Opened = tuple[CheckpointedStore, Keyspace]


class Target:
    """A store that is being filled. All methods raise StoreError."""

    def __init__(self, location: str, store_allow: str, report: TransferReport) -> None:
        settings = settings_for(location, store_allow)
        self.location = location
        self.place = postgresql_address(settings).shown if settings.store else location
        self.report = report
        self._store_allow = store_allow
        # Each shard's commit number at opening. The marker records these, so that a
        # later run can tell whether a server has written to the store since.
        self._commits: dict[int, int] = {}
        self._marker = open_marker(settings)

    def open(self, shard: Shard | None) -> Opened:
        """Open the store, unless it has data that is not from an unfinished run."""
        check = partial(self._check, shard.id if shard else 0)
        return open_store(self.location, self._store_allow, shard, check_target=check)

    def open_empty(self, shard: Shard | None) -> Opened:
        """Open the store, and delete what an unfinished run has left in it."""
        store, keys = self.open(shard)
        if not has_data(keys):
            return store, keys
        with closing(store), writing():
            store.image.clear()
        return self.open(shard)

    def begin(self) -> None:
        """Mark the store as unfinished. Call this after all shards have been opened."""
        self._marker.write(self._commits)
        self.report.if_interrupted = (
            f"{self.place} is unfinished, and no server starts on it: run the command"
            " again, which starts over"
        )

    def finish(self) -> None:
        # A signal may come before or after the removal, so this text fits both cases.
        self.report.if_interrupted = (
            f"the copy is written; if a server refuses {self.place} as unfinished, run"
            " the command again"
        )
        self._marker.remove()

    def close(self) -> None:
        self._marker.close()

    def _check(self, shard: int, keys: Keyspace, commit: int) -> None:
        marked = self._marker.read()
        if has_data(keys) and (marked is None or marked.get(shard, 0) != commit):
            msg = f"{self.place} has data already: name an empty store"
            if marked is not None:
                msg += f"; to let a server start on that data, {self._marker.removal}"
            raise StoreError(msg)
        self._commits[shard] = commit


@contextmanager
def filling_one(
    location: str, store_allow: str, report: TransferReport
) -> Iterator[Opened]:
    """Yield the empty target for the data of a single shard."""
    with closing(Target(location, store_allow, report)) as target:
        try:
            store, keys = target.open_empty(None)
        except Sharded:
            msg = (
                "the target has several shards, and the data has one: name a new store,"
                " and split it afterwards with felixresp shards grow"
            )
            raise StoreError(msg) from None

        # A standby server takes over when the store closes, so remove the marker before
        # that.
        with closing(store):
            # Mark first: after a crash, a server would start on unmarked, partial data.
            target.begin()
            yield store, keys
            target.finish()

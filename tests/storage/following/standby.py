"""A standby in the test's own thread, which follows only when it is told to."""

from felixresp.engine.collections.list_value import ListValue
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.storage.postgresql.connection.connecting import Address
from felixresp.storage.postgresql.connection.io_thread import IOThread
from felixresp.storage.postgresql.connection.link import Links
from felixresp.storage.postgresql.standby.following import Following
from felixresp.storage.postgresql.standby.snapshot import Snapshot
from tests.support.postgresql import ALONE, execute, query
from tests.support.waiting import until

# Its heartbeat never changes, so no primary counts on it for a handover.
_JOIN = """
insert into felixresp.node
values ('standby', 'host', 1, 0, 0, 0, now() + interval '1 day', false, false, 0)
on conflict (id) do update set keep_from = 0
"""
# Records that belong to nothing.
_LEFT_BEHIND = """
select part, key from felixresp.record as r
where partition = 0 and part not in ('state', 'scripts', 'transit', 'values') and (
    not exists (select from felixresp.record
        where part = 'values' and key = substring(r.key for 8))
    or part in ('consumers', 'pending', 'dead', 'masks', 'windows') and not exists (
        select from felixresp.record
        where part = 'groups' and key = substring(r.key for 16))
    or part = 'payloads' and not exists (select from felixresp.record
        where part in ('nodes', 'schedule', 'chunks') and key = r.key))
"""


class Standby:
    def __init__(self, harness):
        self._harness = harness
        self._io = IOThread()
        links = Links(Address(harness.url, ALONE), "standby")
        self._snapshots = Snapshot(links, self._io), Snapshot(links, self._io)
        self.load()

    def load(self):
        execute(self._harness.url, _JOIN)
        self.following = Following(*self._snapshots, Keyspace(self._harness.settings))

    def catch_up(self):
        until(self.following.catch_up)
        self.following.keyspace.ledger.cache.shrink(0)

    def release_frames(self):
        seq = self.following.keep_from
        execute(self._harness.url, f"update felixresp.node set keep_from = {seq}")

    def take_over(self):
        """The primary crashes. Returns whether the harness goes on with what this
        standby holds; otherwise it has loaded anew."""
        harness, following = self._harness, self.following
        harness.replace_store()
        store = harness.store
        store._join()
        store._takeover = takeover = store._take_over_now()
        fits = following.catch_up() and following.take_over(store.image, takeover.seq)
        store._standby_recovery = following if fits else None
        harness.open(following.keyspace if fits else None)
        return fits

    def close(self):
        for snapshot in self._snapshots:
            snapshot.close()
        self._io.close()


def contents(harness):
    """All that is durable in the harness's keyspace."""
    keyspace = harness.keyspace
    for database in keyspace.databases:
        for value in database.values():
            if isinstance(value, ListValue):
                cold = [c for c in value.elements().chunks if not c.resident]
                harness.store.read(value, cold)
    pops = keyspace.ledger.unconfirmed_pops.durable.values()
    found = harness.describe() | {
        "unconfirmed": {p.number: (p.db, p.key, p.words) for p in pops},
        "scheduled": keyspace.ledger.due_queues.scheduled,
    }
    keyspace.ledger.cache.shrink(0)
    return found


def left_behind(harness):
    return query(harness.url, _LEFT_BEHIND)

"""A running server expires fields and frees members without being asked."""

from tests.server.running import STORES, RunningServer


def test_the_timer_expires_fields_and_empties_the_trash(tmp_path):
    with RunningServer(STORES["journal"](tmp_path)) as running:
        client = running.connect()
        client.call("SADD", "s", *range(2000))
        client.call("HSETEX", "lasting", "EX", 1000, "FIELDS", 1, "a", 1)
        client.call("HSETEX", "brief", "PX", 20, "FIELDS", 2, "a", 1, "b", 2)
        client.call("DEL", "s")

        running.until(lambda server: server.dataset.keyspace.size(0) == 1)
        running.until(
            lambda server: not server.dataset.keyspace.ledger.maintenance.trash
        )

        info = client.call("INFO", "stats", "keyspace")
    assert b"expired_subkeys_active:2\r\n" in info
    assert b",subexpiry=1\r\n" in info

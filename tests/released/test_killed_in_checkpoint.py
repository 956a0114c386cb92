"""A store that 0.4.0 left between two commits of a large checkpoint.

Its last checkpoint has 2,000 strings. The journal changes every seventh, and adds 200
jobs.
"""

from __future__ import annotations

import lmdb
import pytest

from felixresp.storage.local import lmdb_file
from felixresp.storage.local.lmdb_rollback import is_save_point
from tests.released.test_data import HERE, unpack
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire


def has_save_point(directory) -> bool:
    with (
        lmdb.open(str(directory / "lmdb"), readonly=True, lock=False, max_dbs=1) as env,
        env.begin(db=env.open_db(b"state", create=False)) as txn,
    ):
        return is_save_point(b"state", txn.get(b"state"))


@pytest.mark.slow
@pytest.mark.parametrize("new_tables", [(), ("new1", "new2", "new3")])
def test_it_opens_whole_also_in_a_release_with_more_tables(
    tmp_path, monkeypatch, new_tables
):
    unpack(HERE / "0.4.0" / "killed-in-checkpoint.tgz", tmp_path)
    assert has_save_point(tmp_path)

    monkeypatch.setattr(lmdb_file, "_NAMES", lmdb_file._NAMES + new_tables)
    lmdb_file.CheckpointFile(tmp_path).close()

    with ServerProcess.start(tmp_path) as server, Wire(server.port) as wire:
        strings = wire.call("MGET", *[f"key:{n}" for n in range(2000)])
        assert strings == [(b"a" if n % 7 else b"b") * 100 for n in range(2000)]
        for n in range(200):
            [[_, fields]] = wire.call("XRANGE", "jobs", f"{n + 1}-0", f"{n + 1}-0")
            assert fields == [b"job", bytes([n]) * 200_000]

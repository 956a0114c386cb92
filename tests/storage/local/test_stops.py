"""What a clean stop keeps, and when a start takes it for one."""

from __future__ import annotations

from mmap import ACCESS_READ, mmap

import pytest

from felixresp.engine.groups import settle
from felixresp.storage.formats.frames import encode_frame, read_salt, segment_path
from tests.storage.harness import JournalHouse
from tests.storage.local.test_journal import commit, overwrite


def test_a_stop_is_clean_and_a_crash_is_not(house: JournalHouse) -> None:
    commit(house, 1)
    assert house.stop().clean
    assert house.stop().clean
    commit(house, 1)
    assert not house.crash().clean


def test_claims_stand_after_a_stop_for_the_time_that_is_left(
    house: JournalHouse,
) -> None:
    house.append(3)
    ids = house.poll(3, receipts=True)
    house.extend(ids[0], ms=5000)
    house.commit()
    receipts = [(id_, house.group().pending[id_].nonce) for id_ in ids]

    house.stop()
    house.now_ms += 999
    house.resume()
    standing = settle.by_receipt(house.group(), receipts, house.now_ms)
    house.now_ms += 1
    later = settle.by_receipt(house.group(), receipts, house.now_ms)

    assert standing == ids
    assert later == ids[:1]
    assert house.group().histories[ids[1]][-1].how == b"lapse"


def test_claims_of_a_checkpoint_are_over_when_the_stop_was_not_clean(
    house: JournalHouse,
) -> None:
    house.append(3)
    ids = house.poll(3)
    house.checkpoint()

    house.crash()
    house.resume()

    assert list(house.group().owed_from()) == ids


@pytest.mark.parametrize("torn", [True, False])
def test_a_stop_is_not_clean_when_anything_follows_it(
    torn: bool, house: JournalHouse
) -> None:
    commit(house, 2)
    house.store.close()
    seq, segment, offset = house.store._writer.position
    path = segment_path(house.directory, segment)
    with path.open("rb") as file, mmap(file.fileno(), 0, access=ACCESS_READ) as data:
        salt = read_salt(data, path, segment)
    frame = encode_frame(seq, b"", b"x" * 20, salt, synced=True)
    overwrite(path, offset, frame[:-20] if torn else frame)

    found = house._start()

    assert not found.clean
    assert (found.torn_bytes > 0) == torn


def test_a_stop_is_spent_by_the_start_after_it(house: JournalHouse) -> None:
    commit(house, 1)
    house.stop()

    assert not house.crash().clean

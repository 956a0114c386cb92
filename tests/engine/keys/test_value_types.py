"""Every type of value has its row in each table of formats."""

import pytest

from felixresp.config import Settings
from felixresp.engine.changes import Created
from felixresp.engine.collections.collection import Collection
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.payload.dump import PAYLOAD_FORMATS, dump, read_value
from felixresp.engine.value import Value
from felixresp.storage.checkpoint.value_rows import decode_value
from felixresp.storage.formats import records
from felixresp.storage.formats.codec import Decoder, encode_changes
from felixresp.storage.formats.key_codec import JOURNAL_TAGS


def leaves(cls):
    return [leaf for sub in cls.__subclasses__() for leaf in leaves(sub)] or [cls]


# Sorted, as the order of subclasses differs between the processes of a test run.
each_type = pytest.mark.parametrize("cls", sorted(leaves(Value), key=str))


@each_type
def test_a_type_comes_back_from_journal_checkpoint_and_payload(cls):
    keyspace = Keyspace(Settings())
    ledger = keyspace.ledger
    value = cls(ledger, 1, 0, b"k")
    if isinstance(value, Collection):  # None is empty. Each type's first edit adds.
        value.apply(1, [bytes(8), bytes(8)])

    (created,) = Decoder(keyspace).changes(encode_changes([Created(value, 0, b"k")]))
    key = records.stream_key(1)
    record = records.encode_value(value.snapshot())
    stored = decode_value(keyspace, key, records.seal(key, record))
    restored = read_value(ledger, 1, 0, b"k", dump(value, 0, 1000), 0)

    assert [type(created.target), type(stored), type(restored)] == [cls] * 3


@each_type
def test_a_type_describes_itself(cls):
    value = cls(Keyspace(Settings()).ledger, 1, 0, b"k")

    assert {"TYPE", "EVENT_CLASS"} <= set(vars(cls))
    assert value.encoding()
    assert value.held_bytes() > value.evictable_bytes(0) == 0


def test_no_two_types_share_a_tag():
    types = leaves(Value)

    assert len({JOURNAL_TAGS[cls] for cls in types}) == len(types)
    assert len({records.RECORD_FORMATS[cls].tag for cls in types}) == len(types)
    assert len({PAYLOAD_FORMATS[cls].tag for cls in types}) == len(types)

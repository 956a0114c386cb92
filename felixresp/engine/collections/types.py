"""The collection types. The journal, records and DUMP find them here."""

from __future__ import annotations

from felixresp.engine.collections.collection import Collection
from felixresp.engine.collections.hash_value import Hash
from felixresp.engine.collections.list_value import ListValue
from felixresp.engine.collections.set_value import SetValue
from felixresp.engine.collections.sorted_set import SortedSet

COLLECTION_TYPES: tuple[type[Collection], ...] = (
    Hash,
    ListValue,
    SetValue,
    SortedSet,
)

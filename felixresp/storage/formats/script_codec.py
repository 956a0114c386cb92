"""The encoding of scripts and libraries, in the journal and in records."""

from __future__ import annotations

from felixresp.engine.changes import Change, ScriptDropped, ScriptStored
from felixresp.engine.collections.words import pack_edit, unpack_edit
from felixresp.engine.errors import UnknownTag
from felixresp.engine.scripts import LIBRARY, Function, Script
from felixresp.storage.formats.fields import Formats, Targets


def encode_script(script: Script) -> bytes:
    """Encode the script's origin, then as packed words its name, its text, and for each
    function its name, flags and description."""
    words = [script.name, script.text]
    for name, description, flags in script.functions:
        words += name, bytes((flags, description is not None)), description or b""
    return pack_edit(script.origin, words)


def decode_script(data: bytes, at: int) -> tuple[Script, int]:
    origin, words, end = unpack_edit(data, at)
    if origin > LIBRARY:
        raise UnknownTag(origin, "kind of script")
    functions = [
        Function(name, description if marks[1] else None, marks[0])
        for name, marks, description in zip(
            words[2::3], words[3::3], words[4::3], strict=True
        )
    ]
    return Script(origin, words[0], words[1], functions), end


def _write_stored(c: ScriptStored) -> bytes:
    return bytes((c.KIND,)) + encode_script(c.script)


def _read_stored(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    script, end = decode_script(data, at + 1)
    return ScriptStored(targets.keyspace, script), end


def _write_dropped(c: ScriptDropped) -> bytes:
    return bytes((c.KIND,)) + pack_edit(c.origin, [c.name])


def _read_dropped(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    origin, words, end = unpack_edit(data, at + 1)
    return ScriptDropped(targets.keyspace, origin, words[0]), end


SCRIPT_FORMATS: Formats = {
    ScriptStored: (_write_stored, _read_stored),
    ScriptDropped: (_write_dropped, _read_dropped),
}

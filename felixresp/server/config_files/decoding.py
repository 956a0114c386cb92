"""Decode configuration files as editors save them, and detect misleading characters.

A file with a byte order mark (BOM) is converted to UTF-8. A line with characters that
its author cannot see, or in another encoding, gets an error message.
"""

from __future__ import annotations

import codecs
import re

_BOMS = (  # UTF-32 before UTF-16: their first two bytes can be the same.
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
# These look like a space or like nothing, but would become part of a name.
_INVISIBLE = re.compile(
    "[\x85\xa0\u1680\u2000-\u200b\u2028\u2029\u202f\u205f\u3000\ufeff]"
)
_ADVICE = "save the file as UTF-8 text"


class DecodeError(ValueError):
    """The file is not in the encoding that its BOM declares."""


def decoded(data: bytes) -> bytes:
    """The data as UTF-8 without a BOM. Raises DecodeError."""
    for bom, encoding in _BOMS:
        if data.startswith(bom):
            if encoding == "utf-8":
                return data[len(bom) :]
            try:
                return data.decode(encoding).encode()
            except UnicodeError:
                msg = f"it begins as {encoding.upper()} and is not; {_ADVICE}"
                raise DecodeError(msg) from None
    return data


def problem(line: bytes) -> str:
    """Why the line may not mean what its author sees; empty if it is fine."""
    if b"\0" in line:
        return f"it has null characters, as UTF-16 has; {_ADVICE}"

    try:
        invisible = _INVISIBLE.search(line.decode())
    except UnicodeError:
        return f"it is not UTF-8 but another encoding, as Windows-1252; {_ADVICE}"
    if invisible:
        code = f"U+{ord(invisible[0]):04X}"
        return f"it has the invisible character {code}; type a plain space, or nothing"
    return ""

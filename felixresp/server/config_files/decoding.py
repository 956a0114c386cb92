"""Text files as editors save them: which bytes they mean, and which lines deceive.

Where an editor says with the first bytes how it saved the text, the lines are the same.
A line whose words are not what its writer sees gets a sentence that says so.
"""

from __future__ import annotations

import codecs
import re

_MARKS = (  # The first two bytes of UTF-32's are those of UTF-16's.
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
# They look like a space, or like nothing, and would belong to a name.
_UNSEEN = re.compile(
    "[\x85\xa0\u1680\u2000-\u200b\u2028\u2029\u202f\u205f\u3000\ufeff]"
)
_SAVE_ANEW = "save the file as UTF-8 text"


class NoText(ValueError):
    """The file is not what its first bytes say."""


def decoded(data: bytes) -> bytes:
    """As UTF-8 without a mark. Raises NoText."""
    for mark, encoding in _MARKS:
        if data.startswith(mark):
            if encoding == "utf-8":
                return data[len(mark) :]
            try:
                return data.decode(encoding).encode()
            except UnicodeError:
                msg = f"it begins as {encoding.upper()} and is not; {_SAVE_ANEW}"
                raise NoText(msg) from None
    return data


def problem(line: bytes) -> str:
    """Why a word in the line may not be what its writer sees; empty if it is."""
    if b"\0" in line:
        return f"it has null characters, as UTF-16 has; {_SAVE_ANEW}"
    try:
        unseen = _UNSEEN.search(line.decode())
    except UnicodeError:
        return f"it is not UTF-8 but another encoding, as Windows-1252; {_SAVE_ANEW}"
    if unseen:
        code = f"U+{ord(unseen[0]):04X}"
        return f"it has the invisible character {code}; type a plain space, or nothing"
    return ""

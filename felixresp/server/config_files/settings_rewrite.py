"""CONFIG REWRITE: what CONFIG SET and ACL have changed goes into the settings file.

A setting is changed where the file sets it, so that comments, order and all other lines
stay. What a file that is included says later would still win: then the setting comes at
the end.
"""

from __future__ import annotations

import re
from pathlib import Path

from felixresp.commands.error_texts import NO_CONFIG_FILE, CommandError, not_rewritten
from felixresp.commands.users.users import Users
from felixresp.config import SETTINGS, Settings
from felixresp.server.config_files.acl_file import users_of
from felixresp.server.config_files.atomic_write import replace_file
from felixresp.server.config_files.decoding import NoText, decoded
from felixresp.server.config_files.settings_file import BadFile, SettingsFile, read_line

_PLAIN = re.compile(
    rb"[\w.,:;/@%+=~*$^!?|()\[\]{}<>-][\w.,:;/@%+=~*$^!?|()\[\]{}<>#-]*"
)
_SPECIAL = re.compile(rb"[^ -~]|[\"\\]")  # An escape stands for it in quotes.
_MODE = 0o600


def rewrite(settings: Settings, users: Users) -> None:
    """Durable when it returns. Raises CommandError; the file is as it was then."""
    if not settings.file:
        raise CommandError(NO_CONFIG_FILE)
    path = Path(settings.file)
    try:
        lines = decoded(path.read_bytes()).splitlines(keepends=True)
        for name in _missing(settings, lines):
            _replace(lines, name, _line(settings, name))
        _append(lines, [_line(settings, name) for name in _missing(settings, lines)])
        if (
            not settings.aclfile
            and users_of(_told(settings, lines)).dump() != users.dump()
        ):
            lines = [line for line in lines if _name_in(line) != "user"]
            _append(
                lines,
                [
                    b" ".join(map(_quoted, bytes(user).split(b" ")))
                    for user in users.all()
                ],
            )
            _told(settings, lines)  # A file that is included may have some of them too.
        replace_file(path, b"".join(lines), _MODE)
    except OSError as error:
        raise not_rewritten(error.strerror or str(error)) from None
    except (BadFile, NoText) as error:
        raise not_rewritten(str(error.args[0])) from None


def _told(settings: Settings, lines: list[bytes]) -> Settings:
    """What a start with these lines would have. Raises BadFile."""
    told = Settings()
    SettingsFile(told).read(settings.file, b"".join(lines))
    return told


def _missing(settings: Settings, lines: list[bytes]) -> list[str]:
    """What CONFIG SET has changed, and would be another value after such a start."""
    told = _told(settings, lines)
    return [
        name
        for name in SETTINGS
        if name in settings.changed and told.get(name) != settings.get(name)
    ]


def _append(lines: list[bytes], new: list[bytes]) -> None:
    end = _end_of(lines)
    if new and lines and not _end_of(lines[-1:], b""):
        lines[-1] += end
    lines += [line + end for line in new]


def _replace(lines: list[bytes], name: str, new: bytes) -> None:
    """The last line that sets it, if there is one; a comment behind the value stays."""
    for at in reversed(range(len(lines))):
        if _name_in(lines[at]) == name:
            old, line = lines[at], read_line(lines[at])
            assert line is not None
            indent = old[: len(old) - len(old.lstrip())]
            comment = b" " + line.comment.rstrip() if line.comment else b""
            lines[at] = indent + new + comment + _end_of([old], b"")
            return


def _name_in(line: bytes) -> str:
    """Empty where it sets nothing."""
    found = read_line(line)
    return found.name if found is not None else ""


def _line(settings: Settings, name: str) -> bytes:
    value = settings.get(name).encode("utf-8", "surrogateescape")
    words = value.split(b" ") if SETTINGS[name].words else [value]
    return b" ".join([name.encode(), *map(_quoted, words)])


def _quoted(word: bytes) -> bytes:
    """As it is where it means itself."""
    return word if _PLAIN.fullmatch(word) else b'"%b"' % _SPECIAL.sub(_escape, word)


def _escape(found: re.Match[bytes]) -> bytes:
    char = found[0]
    return b"\\" + char if char in b'"\\' else b"\\x%02x" % char[0]


def _end_of(lines: list[bytes], otherwise: bytes = b"\n") -> bytes:
    """How the first line ends."""
    first = lines[0] if lines else b""
    return first[len(first.rstrip(b"\r\n")) :] or otherwise

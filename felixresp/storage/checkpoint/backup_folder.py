"""The backup of several shards: a folder with a file for each, and an index.

The index names the files. A new backup has other names than the one that it replaces,
so replacing the index replaces the whole backup at once.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from felixresp.config import SHARDS_MAX
from felixresp.shard_map import even_shards
from felixresp.storage.base import Corrupt, StoreError
from felixresp.storage.formats.frames import refuse_unknown

INDEX: Final = "backup.json"
_FORMAT: Final = 1
_FILE: Final = re.compile(r"shard-[0-9]+\.([0-9]{1,18})\.backup(\.unfinished)?")


def backup_files(folder: Path) -> list[Path]:
    """The files of all backups in the folder, finished or not."""
    return [path for path in folder.iterdir() if _FILE.fullmatch(path.name)]


def new_files(folder: Path, count: int) -> list[Path]:
    """Return a file name for each shard that no file in the folder has yet."""
    found = (_FILE.fullmatch(path.name) for path in folder.iterdir())
    number = max((int(match[1]) for match in found if match), default=0) + 1
    return [folder / f"shard-{id_}.{number}.backup" for id_ in range(count)]


def encode_index(files: Sequence[Path]) -> bytes:
    rows = [
        {"shard": id_, "first_slot": first, "last_slot": last, "file": file.name}
        for (id_, first, last, *_), file in zip(
            even_shards(len(files)), files, strict=True
        )
    ]
    return json.dumps({"format": _FORMAT, "shards": rows}, indent=2).encode() + b"\n"


def read_index(folder: Path) -> list[Path]:
    """Return the backup's files, in the order of their shards. Raises StoreError."""
    path = folder / INDEX
    try:
        found = json.loads(path.read_bytes())
        refuse_unknown(found["format"], _FORMAT, str(path))
        files = [folder / row["file"] for row in found["shards"]]
        valid = 0 < len(files) <= SHARDS_MAX and len(set(files)) == len(files)
        # Each file must be listed for its own shard and slots: a shard that is restored
        # from another's file would drop those keys.
        valid = valid and json.loads(encode_index(files)) == found
        valid = valid and all(
            file.name.startswith(f"shard-{id_}.") for id_, file in enumerate(files)
        )
    except FileNotFoundError as error:
        msg = f"{folder} is no backup of felixresp: {INDEX}: {error.strerror}"
        raise StoreError(msg) from None
    except OSError as error:
        msg = f"cannot read {path}: {error.strerror}"
        raise StoreError(msg) from None
    except ValueError, LookupError, TypeError:
        valid = False

    if not valid:
        msg = f"{path} is damaged: use another backup"
        raise Corrupt(msg)
    return files

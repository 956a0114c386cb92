"""Writes the files of a release's folder. `__main__.py` runs it, and cleans up."""

from __future__ import annotations

import signal
import sys
from pathlib import Path

from tests.released.interface import interface
from tests.released.record.directories import new_directory
from tests.released.record.stores import WRITERS, write_store
from tests.released.record.unfinished import write_unfinished

FILES = "interface.txt", "unfinished.tgz", *WRITERS


def main(folder: str, admin_url: str, *names: str) -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, ())  # Servers would inherit the mask.
    Path(folder).mkdir()
    for name in names:
        print(f"Writing {name}", file=sys.stderr)
        path = Path(folder, name)
        if name == "interface.txt":
            path.write_text("\n".join(sorted(interface(new_directory()))) + "\n")
        elif name == "unfinished.tgz":
            write_unfinished(path)
        else:
            write_store(path, admin_url)


if __name__ == "__main__":
    main(*sys.argv[1:])

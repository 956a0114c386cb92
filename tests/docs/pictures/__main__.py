"""Renew the pictures in docs/, or write them to the directory that is given."""

import sys
from pathlib import Path

from tests.docs.pictures.camera import take_pictures
from tests.support.repository import DOCS

print("Running an hour of the demo's shop, in two to three minutes", flush=True)
for file in take_pictures(Path(sys.argv[1]) if sys.argv[1:] else DOCS, minutes=60):
    print(f"{file}: {file.stat().st_size // 1000} kB")

"""``python -m felixresp``."""

from felixresp.cli import main

raise SystemExit(main())

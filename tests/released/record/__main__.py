"""Record what a release stores and offers, for the tests of all later releases."""

from __future__ import annotations

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.released.record.folder import FILES
from tests.released.record.public import drop_internal_names
from tests.released.record.stores import needs_postgresql
from tests.released.test_data import HERE
from tests.released.test_upgrade import wrapper_for
from tests.released.versions import version_of
from tests.support.children import kill_with_descendants
from tests.support.needs import missing
from tests.support.postgresql import Postgres
from tests.support.repository import ROOT

_SIGNALS = signal.SIGINT, signal.SIGTERM, signal.SIGHUP
_SETTINGS = "FELIX", "CELERY", "DJANGO"  # A developer's must not get into the data.
_TIMEOUT_S = 1800


def parse(words: Sequence[str]) -> argparse.Namespace:
    """Exits with the reason if the release cannot be recorded."""
    parser = argparse.ArgumentParser(f"python -m {__package__}", description=__doc__)
    add = parser.add_argument
    add("version", metavar="VERSION", help="the commit's __version__")
    add("--commit", default="HEAD", help="the release's commit (default: HEAD)")
    add(
        "--output",
        type=Path,
        metavar="FOLDER",
        help="a new folder (default: tests/released/VERSION)",
    )
    add("--only", choices=FILES, metavar="FILE", help="one file, such as clean.tar.gz")
    options = parser.parse_args(words)
    version, commit = options.version, options.commit
    options.folder = folder = options.output or HERE / version
    options.files = [options.only] if options.only else FILES
    options.postgresql = any(map(needs_postgresql, options.files))

    if not re.fullmatch(r"\d+\.\d+\.\d+", version):
        parser.error("VERSION is three numbers, such as 1.2.0")
    if options.only and not options.output:
        parser.error("--only needs --output: a release's folder has all files")
    if os.path.lexists(folder):
        parser.error(f"{folder} exists, and a recorded release never changes")
    if reason := missing("git", "tar", "gzip"):
        parser.error(reason)
    if not (found := version_of(commit)):
        parser.error(f"this clone has no commit {commit}")
    if found != version:
        parser.error(f"{commit} is version {found}, not {version}: see --commit")
    if not folder.parent.is_dir() or not os.access(folder.parent, os.W_OK):
        parser.error(f"cannot write to the folder {folder.parent}")
    if options.postgresql and (reason := missing("initdb", "pg_dump", "psql")):
        parser.error(reason)
    return options


def main() -> None:
    options = parse(sys.argv[1:])
    resolve = "git", "-C", ROOT, "rev-parse", f"{options.commit}^{{commit}}"
    commit = subprocess.check_output(resolve, text=True).strip()
    # Only _run takes signals, so none cuts short PostgreSQL's start or the cleanup.
    signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
    with ExitStack() as stack:
        tree = Path(stack.enter_context(TemporaryDirectory(prefix="felixresp-")))
        wrapper = wrapper_for(commit, tree)
        for name in ("tests", "conformance"):
            (tree / name).symlink_to(ROOT / name)
        shutil.copy(Path(__file__).with_name("sitecustomize.py"), tree)
        url = stack.enter_context(Postgres()).url if options.postgresql else ""
        written = tree / options.version
        module = sys.executable, "-m", f"{__package__}.folder"
        _run([*wrapper, *module, str(written), url, *options.files], tree)
        if "interface.txt" in options.files:
            drop_internal_names(written / "interface.txt")
        # The folder appears whole, also if it is on another file system.
        near = stack.enter_context(TemporaryDirectory(dir=options.folder.parent))
        shutil.copytree(written, Path(near, written.name)).rename(options.folder)
    print(f"Recorded {options.version} from commit {commit} in {options.folder}")


def _run(command: Sequence[str], scratch: Path) -> None:
    """Exits unless it succeeds. Ends all that it started."""
    env = {k: v for k, v in os.environ.items() if not k.startswith(_SETTINGS)}
    env["TMPDIR"] = str(scratch)
    give_up_at = time.monotonic() + _TIMEOUT_S
    with subprocess.Popen(
        command,
        env=env,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        start_new_session=True,
    ) as process:
        try:
            while process.poll() is None:
                if received := signal.sigtimedwait(_SIGNALS, 0.1):
                    print("Interrupted. Nothing was recorded.", file=sys.stderr)
                    sys.exit(128 + received.si_signo)
                if time.monotonic() > give_up_at:
                    sys.exit(f"Not done after {_TIMEOUT_S} s. Nothing was recorded.")
        finally:
            if process.poll() is None:
                kill_with_descendants(process.pid)
            with suppress(ProcessLookupError):  # After a crash they are orphans.
                os.killpg(process.pid, signal.SIGKILL)
    if process.returncode:
        sys.exit("Failed. Nothing was recorded.")


if __name__ == "__main__":
    main()

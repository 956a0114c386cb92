"""What other users see of a server's command line."""

from __future__ import annotations

from itertools import chain
from pathlib import Path

from tests.support.server_process import ServerProcess

SHOWN = {
    ("--requirepass", "se=cret"): ["--requirepass", "*******"],
    ("--requirepass=secret",): ["--requirepass=******"],
    ("--requirepass", "a", "--requirepass", "b"): ["--requirepass", "*"] * 2,
    ("--RequirePass secret",): ["--RequirePass ******"],
    ("--requirepass", "-abc"): ["--requirepass", "****"],
    ("--user", "ann", ">abc", "on"): ["--user", "ann", ">***", "on"],
}


def test_the_list_of_processes_shows_no_password(tmp_path: Path) -> None:
    flags, shown = [*chain(*SHOWN)], [*chain(*SHOWN.values())]
    with ServerProcess.start(
        tmp_path, *flags, "--maxclients", "9", fork=False
    ) as server:
        listed = Path(f"/proc/{server.pid}/cmdline").read_text().split("\0")

    assert listed[-len(shown) - 3 :] == [*shown, "--maxclients", "9", ""]

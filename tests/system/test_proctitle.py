"""What other users see of a server's command line."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.server_process import ServerProcess


@pytest.mark.parametrize(
    ("flags", "shown"),
    [
        (("--requirepass", "se=cret"), ["--requirepass", "*******"]),
        (("--requirepass=secret",), ["--requirepass=******"]),
        (("--requirepass", "a", "--requirepass", "b"), ["--requirepass", "*"] * 2),
        (("--RequirePass secret",), ["--RequirePass ******"]),
        (("--requirepass", "-abc"), ["--requirepass", "****"]),
        (("--user", "ann", ">abc", "on"), ["--user", "ann", ">***", "on"]),
    ],
)
def test_the_list_of_processes_shows_no_password(
    tmp_path: Path, flags: tuple[str, ...], shown: list[str]
) -> None:
    with ServerProcess.start(
        tmp_path, *flags, "--maxclients", "9", fork=False
    ) as server:
        listed = Path(f"/proc/{server.pid}/cmdline").read_text().split("\0")

    assert listed[-len(shown) - 3 :] == [*shown, "--maxclients", "9", ""]

"""What the start says of the file system under the data directory."""

from __future__ import annotations

from pathlib import Path

import pytest

from felixresp.storage.local.file_systems import describe_risk, find_kind

MOUNTS = b"""\
22 1 0:21 / /proc rw,relatime - proc proc rw
28 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw
31 28 0:30 / /srv rw - btrfs /dev/vdb rw,subvol=/
32 31 0:31 / /srv/my\\040queue rw master:2 - nfs4 files:/queue rw
33 28 0:32 / /twice rw - ext4 /dev/vdc rw
34 28 0:33 / /twice rw - zfs tank/twice rw
"""


@pytest.mark.parametrize("kind", ["btrfs", "zfs", "bcachefs", "xfs"])
def test_where_a_full_disk_may_refuse_to_overwrite_it_is_said(kind: str) -> None:
    assert "a full disk may refuse" in describe_risk(kind)
    assert kind in describe_risk(kind)


@pytest.mark.parametrize("kind", ["nfs", "nfs4", "cifs", "smb3"])
def test_where_a_sync_may_promise_too_much_it_is_said(kind: str) -> None:
    assert "may say that data is on the disk when it is not" in describe_risk(kind)


@pytest.mark.parametrize("kind", ["ext4", "tmpfs", "overlay", "f2fs", ""])
def test_of_others_nothing_is_said(kind: str) -> None:
    assert describe_risk(kind) == ""


@pytest.mark.parametrize(
    ("directory", "kind"),
    [
        ("/var/lib/felixresp", "ext4"),
        ("/srv", "btrfs"),
        ("/srvice/data", "ext4"),
        ("/srv/my queue/data", "nfs4"),
        ("/twice/data", "zfs"),
    ],
)
def test_the_file_system_is_that_of_the_innermost_mount(
    directory: str, kind: str
) -> None:
    assert find_kind(MOUNTS, Path(directory)) == kind

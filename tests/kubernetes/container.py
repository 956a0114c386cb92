"""Run a command as in a container: as process 1, under a security context.

A user namespace gives it the user's ID and no capabilities. It can still read the files
of whoever runs the tests, among them Python.
"""

import shlex
from pathlib import Path

from tests.support.repository import ROOT

_APART = "unshare", "--pid", "--fork", "--kill-child", "--mount-proc"


def contained(command, user, volumes, *, is_read_only):
    """Needs root. ``volumes`` are the folders that stay writable."""
    steps = [["mount", "--bind", volume, volume] for volume in volumes]
    if is_read_only:
        points = {_mount_point(path) for path in (Path("/"), Path("/tmp"), ROOT)}
        steps += [["mount", "-o", "remount,bind,ro", point] for point in points]
    as_user = "unshare", f"--map-user={user}", f"--map-group={user}"
    steps.append(["exec", *as_user, "setpriv", "--no-new-privs", *command])
    script = "\n".join(shlex.join(map(str, step)) for step in steps)
    return [*_APART, "sh", "-ec", script]


def _mount_point(path):
    return next(each for each in (path, *path.parents) if each.is_mount())

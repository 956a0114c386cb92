"""What tests need beyond Python and pip, and how to get it on Debian.

Mark a test with `needs("openssl")`, or call `require("openssl")` in a fixture. Where
that is missing, the test is skipped with the command that installs it. With
`pytest --no-skips`, as in CI, it fails instead.
"""

from __future__ import annotations

import os
import platform
import shutil
import subprocess
import sysconfig
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest

from conformance import servers

PID_NAMESPACE = "unshare", "--map-root-user", "--pid", "--fork", "--kill-child"
MOUNT_NAMESPACE = "unshare", "--map-root-user", "--mount"
NODE_MODULES = "/usr/share/nodejs"  # Debian's.
REFERENCE_REDIS = f"redis-server {servers.AUTHORITY}"
OLDER_REDIS = f"redis-server {servers.OLDER}"

# Debian's packages, for programs whose package has another name.
_PACKAGES = {
    "cc": "gcc libc6-dev",
    "chromedriver": "chromium-driver",
    "flock": "util-linux",
    "gcc": "gcc libc6-dev",
    "initdb": "postgresql",
    "mariadbd": "mariadb-server-core",
    "nft": "nftables",
    "node": "nodejs",
    "pg_dump": "postgresql-client",
    "prlimit": "util-linux",
    "promtool": "prometheus",
    "psql": "postgresql-client",
    "redis-cli": "redis-tools",
    "ss": "iproute2",
    "systemd-analyze": "systemd",
}


def find(program: str) -> str:
    """Its path, or an empty string. Debian keeps PostgreSQL's server off the PATH."""
    versions = sorted(Path("/usr/lib/postgresql").glob(f"*/bin/{program}"))
    return shutil.which(program) or (str(versions[-1]) if versions else "")


def libfaketime() -> str:
    """The path of its library for programs with threads, or an empty string."""
    return str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), ""))


def _succeeds(*command: str) -> bool:
    if not find(command[0]):
        return False
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def _php_has(*libraries: str) -> bool:
    loads = "".join(f"require '{name}/autoload.php';" for name in libraries)
    return _succeeds("php", "-r", f"{loads} new Redis();")


def _can_make_network_namespace() -> bool:
    name = f"felixresp-probe-{os.getpid()}"
    if not _succeeds("ip", "netns", "add", name):
        return False
    try:
        add = "ip", "-n", name, "link", "add", "type"
        return _succeeds(*add, "veth") and _succeeds(*add, "bridge")
    finally:
        _succeeds("ip", "netns", "delete", name)


# Needs that are not simply a program: how to check each, and the remedy.
_OTHERS: dict[str, tuple[Callable[[], object], str]] = {
    REFERENCE_REDIS: (servers.authority, servers.INSTALL),
    OLDER_REDIS: (servers.older_server, "apt-get install redis-server, on Debian 12"),
    "Python.h": (
        Path(sysconfig.get_path("include"), "Python.h").exists,
        "apt-get install python3-dev",
    ),
    "ptrace": (
        lambda: _succeeds("strace", "-o", "/dev/null", "true"),
        "apt-get install strace, and in Docker pass --cap-add SYS_PTRACE",
    ),
    "user namespaces": (
        lambda: _succeeds(*PID_NAMESPACE, "true"),
        "apt-get install util-linux, and in Docker pass --privileged",
    ),
    "tmpfs mounts": (
        lambda: _succeeds(*MOUNT_NAMESPACE, "mount", "-t", "tmpfs", "none", "/tmp"),
        "apt-get install util-linux mount, and in Docker pass --privileged",
    ),
    "network namespaces": (
        _can_make_network_namespace,
        "apt-get install iproute2, run as root, and in Docker pass --privileged",
    ),
    "Symfony Messenger": (
        lambda: _php_has(
            "Symfony/Component/EventDispatcher",
            "Symfony/Component/Messenger/Bridge/Redis",
        ),
        "apt-get install php-cli php-redis php-symfony-redis-messenger"
        " php-symfony-event-dispatcher",
    ),
    "Laravel": (
        lambda: _php_has("Illuminate"),
        "apt-get install php-cli php-redis php-laravel-framework",
    ),
    "node-redis": (
        lambda: find("node") and Path(NODE_MODULES, "redis").exists(),
        "apt-get install nodejs node-redis",
    ),
    "libfaketime": (libfaketime, "apt-get install libfaketime"),
    "glibc": (lambda: platform.libc_ver()[0], "use a system such as Debian"),
}


@cache
def missing(*names: str) -> str:
    """What is missing and how to get it, or an empty string."""
    lines = []
    for name in names:
        install = f"apt-get install {_PACKAGES.get(name, name)}"
        check, remedy = _OTHERS.get(name, (None, install))
        if not (check() if check else find(name)):
            lines.append(f"needs {name}: {remedy}")
    return "; ".join(lines)


def needs(*names: str) -> pytest.MarkDecorator:
    reason = missing(*names)
    return pytest.mark.skipif(bool(reason), reason=reason)


def require(*names: str) -> None:
    __tracebackhide__ = True  # The report names the caller.
    if reason := missing(*names):
        pytest.skip(reason)

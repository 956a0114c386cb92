"""Compiles the C modules for their tests, with all warnings as errors."""

from __future__ import annotations

import importlib.util
import os
import subprocess
import sys
import sysconfig
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

_CHECKS = "FELIXRESP_TEST_CHECKS"  # The compiler's flags for a checked build.
IS_CHECKED = _CHECKS in os.environ


def build(name: str, *arguments: str | Path) -> Any:
    """The module that the compiler makes of these sources and flags."""
    module = Path(mkdtemp(), f"{name}.so")
    flags = ["-O1", "-g", "-Wall", "-Wextra", "-Werror", "-Wno-unused-parameter"]
    flags += ["-shared", "-fPIC", f"-I{sysconfig.get_path('include')}"]
    flags += os.environ.get(_CHECKS, "").split()
    subprocess.run(["cc", *flags, *arguments, "-o", module], check=True)
    spec = importlib.util.spec_from_file_location(name, module)
    assert spec is not None
    assert spec.loader is not None
    loaded = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(loaded)
    return loaded


def repeat_checked(test_file: str) -> None:
    """Run a file's tests again, with the checks of addresses and arithmetic."""
    if IS_CHECKED:
        return
    checker = subprocess.check_output(["cc", "-print-file-name=libasan.so"], text=True)
    environment = {
        **os.environ,
        _CHECKS: "-fsanitize=address,undefined -fno-sanitize-recover=all",
        "LD_PRELOAD": checker.strip(),
        "ASAN_OPTIONS": "detect_leaks=0",
        "PYTHONMALLOC": "malloc",
    }
    command = [sys.executable, "-m", "pytest", "-q", "-m", "", "-p", "no:cacheprovider"]
    done = subprocess.run(
        [*command, "--capture=sys", test_file],  # A finding goes to descriptor 2.
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stdout + done.stderr

"""A tiny checkout in the working directory, with a fake mypyc and C compiler."""

from __future__ import annotations

from pathlib import Path
from runpy import run_path

from core_build.install import install_core
from tests.support.repository import ROOT

LIBRARIES = ["felixresp__mypyc", "hot", "native", "native_lua"]
# Each tool first runs its hook, in which a test can make it fail.
_COMPILER = """
echo "$*" >> calls
. tools/cc_hook
for output; do :; done
echo built > "$output"
"""
_MYPYC = """
from types import SimpleNamespace
def mypycify(paths, **_):
    exec(open("tools/mypyc_hook").read())
    fields = {"sources": ["any.c"], "include_dirs": [], "extra_compile_args": []}
    names = "felixresp__mypyc", "felixresp.hot"
    return [SimpleNamespace(name=name, **fields) for name in names]
"""
_FILES = {
    "felixresp/__init__.py": "__version__ = '1'",
    "felixresp/build_info.py": (ROOT / "felixresp/build_info.py").read_text(),
    "felixresp/cold.py": "",
    "felixresp/compiled.txt": "felixresp/hot.py",
    "felixresp/hot.py": "",
    "felixresp/native.c": "",
    "tools/cc": _COMPILER,
    "tools/cc_hook": "",
    "tools/mypyc/__init__.py": "",
    "tools/mypyc/build.py": _MYPYC,
    "tools/mypyc_hook": "",
}


class Checkout:
    def __init__(self) -> None:
        for name, text in _FILES.items():
            self.write(name, text)

    def write(self, name: str, text: str) -> None:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)

    def build(self, *, force: bool = False) -> list[str]:
        """Build in place, and return the calls of the compiler."""
        self.write("calls", "")
        install_core(Path(), force=force)
        return Path("calls").read_text().splitlines()

    def libraries(self) -> list[str]:
        found = [*Path().glob("*.so"), *Path("felixresp").rglob("*.so")]
        return sorted(path.name.split(".")[0] for path in found)

    def explanation(self) -> str:
        """What --version adds to its first line."""
        return run_path("felixresp/build_info.py")["why_not_compiled"]()

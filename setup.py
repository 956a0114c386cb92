"""The compiled core: the modules that every message passes, through mypyc.

They stay the Python that is read, tested and debugged; where there is no C compiler
they run as that. FELIX_CORE=python does not compile them, FELIX_CORE=compiled fails
where it cannot. What a compiled function loses is its docstring, and handlers show
their grammar there: these stay as they are. Everything else stands in setup.cfg, but
for the long description: that is the README without its links to files.
"""

from __future__ import annotations

import gc
import os
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
from functools import partial
from multiprocessing.pool import ThreadPool
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext

WISH = os.environ.get("FELIX_CORE", "")
# A call jumps to its function, and not to a table of jumps. What a debugger reads would
# take a quarter of the time, and nobody mends warnings in generated code.
OPTIONS = ["-fvisibility=hidden", "-fno-plt", "-g0", "-w"]
COMPILER = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "gcc")
# These passes take a fifth of gcc's time, and find next to nothing in generated code.
SPARED = ["-fno-tree-pta", "-fno-tree-dse", "-fno-dse", "-fno-tree-dominator-opts"]
PROFILE = os.environ.get("FELIX_PROFILE", "")
# The compiler arranges the code by what ran how often, across all files. tox -m wheels
# does both steps, which have to agree on the level.
PROFILE_OPTIONS = {
    "": SPARED if "gcc" in COMPILER[0] else [],
    "make": ["-O2", "-fprofile-generate", "-fprofile-update=atomic"],
    "use": ["-O2", "-flto=auto", "-fprofile-use", "-fprofile-correction"],
}[PROFILE]
PARTS = 8  # So many processors can compile the core.
# pip asks for the package's name and needs first, which takes no compilation.
FACTS_ONLY = {"dist_info", "egg_info"}
HOT = {
    ".": ["build_info", "clock", "config"],
    "commands": ["args", "context", "dispatch", "fast_path", "lookup"],
    "commands/clients": ["queued"],
    "commands/groups": ["xdlq_filters", "xdlq_reasons", "xoverview_totals"],
    "commands/operations": ["statistics"],
    "commands/streams": ["delivery"],
    "commands/users": ["user"],
    "engine": [
        "due",
        "errors",
        "ids",
        "ledger",
        "message_changes",
        "rates",
        "string_changes",
        "value",
    ],
    "engine/groups": [
        "activity",
        "applying",
        "claims",
        "dead_letter_index",
        "dead_letter_rate",
        "dead_letters",
        "dirty",
        "group",
        "handouts",
        "idle",
        "lapses",
        "members",
        "modes",
        "overview",
        "poll",
        "settle",
    ],
    "engine/keys": ["key_order", "keyspace", "string_value"],
    "engine/streams": ["cache", "gaps", "nodes", "stream"],
    "protocol": ["encoder", "fast_parser", "parser", "reply"],
    "server": [
        "blocking",
        "group_commit",
        "partition",
        "pushes",
        "server",
        "timers",
        "turn",
    ],
    "server/failover": ["relayed_connection"],
    "server/net": ["client_info", "connection", "epoll", "output"],
    "server/tls": ["session"],
    "storage": ["base"],
    "storage/checkpoint": ["checkpointer"],
    "storage/formats": [
        "codec",
        "fields",
        "frames",
        "group_codec",
        "key_codec",
        "stream_codec",
    ],
    "storage/local": ["disk_space", "segments", "store", "sync_marker"],
}


class BuildCore(build_ext):
    """All of the modules, or none."""

    def build_extensions(self) -> None:
        """Compiles as many files at once as there are processors."""
        compile_some = self.compiler.compile

        def compile_all(sources: list[str], **settings: object) -> list[str]:
            with ThreadPool(os.cpu_count()) as pool:
                one_file = partial(compile_some, **settings)
                files = [[name] for name in joined(sources)]
                found = pool.map(one_file, files, chunksize=1)
            return [name for names in found for name in names]

        self.precompile_header()
        self.compiler.compile = compile_all
        self.parallel = True  # Each module has a small library that loads the core.
        super().build_extensions()

    def precompile_header(self) -> None:
        """The small libraries take longest over Python.h. gcc takes this file in its
        place, if it is there; other compilers do not look for it."""
        folder = Path(self.build_temp, "header")
        folder.mkdir(parents=True, exist_ok=True)
        header = Path(sysconfig.get_path("include"), "Python.h")
        options = self.extensions[-1].extra_compile_args
        command = [*self.compiler.compiler_so, *options, str(header)]
        subprocess.run([*command, "-o", folder / "Python.h.gch"], check=False)
        for extension in self.extensions:
            if extension.name not in {"felixresp.native", "felixresp__mypyc"}:
                extension.include_dirs = [str(folder), *extension.include_dirs]

    def run(self) -> None:
        try:
            super().run()
            # The tests compare times, and a file that needs no build keeps its old one.
            if self.inplace:
                for extension in self.extensions:
                    Path(self.get_ext_fullpath(extension.name)).touch()
        except Exception as error:
            go_without(error)
            for name in self.get_outputs():
                Path(name).unlink(missing_ok=True)
            self.extensions = []


def joined(sources: list[str]) -> list[str]:
    """The modules' C files as a few, for each file takes long over the same headers."""
    modules = [name for name in sources if "__native_felixresp___" in name]
    modules.sort(key=os.path.getsize)  # So the parts are of much the same size.
    parts = []
    for number, first in enumerate(modules[:PARTS]):
        part = Path(first).with_name(f"part_{number}.c")
        names = [Path(name).name for name in modules[number::PARTS]]
        part.write_text("".join(f'#include "{name}"\n' for name in names))
        parts.append(str(part))
    return parts + [name for name in sources if name not in modules]


def go_without(error: BaseException) -> None:
    if WISH == "compiled":
        raise error
    print(f"felixresp will run as plain Python: {error}", file=sys.stderr)


def missing_tools() -> str:
    """What a compilation needs and this machine has not."""
    if not shutil.which(COMPILER[0]):
        return "there is no C compiler"
    if not Path(sysconfig.get_path("include"), "Python.h").exists():
        return "Python's headers are not there"
    return ""


def extensions() -> list[Extension]:
    if WISH == "python" or sys.implementation.name != "cpython":
        return []
    if missing := missing_tools():
        msg = f"{missing}; on Debian: apt install gcc python3-dev"
        go_without(FileNotFoundError(msg))
        return []
    native = Extension("felixresp.native", ["felixresp/native.c"])
    if FACTS_ONLY & set(sys.argv):
        return [native]
    print("compiling felixresp's core, which takes about a minute", file=sys.stderr)
    from mypyc.build import mypycify  # noqa: PLC0415

    paths = [str(Path("felixresp", room, f"{m}.py")) for room in HOT for m in HOT[room]]
    # What is wrong with a type is for the type check to say.
    options = ["--config-file=", "--ignore-missing-imports"]
    settings = {
        # Without a profile, -O2 takes half as long again and the server is no faster.
        "opt_level": "2" if PROFILE else "1",
        "debug_level": "0",
        "group_name": "felixresp",
        "multi_file": True,
    }
    try:
        found = [native, *mypycify([*options, *paths], **settings)]
        gc.freeze()  # At its end Python would search mypy's objects for seconds.
        for extension in found:  # They share the list of their options.
            given = extension.extra_compile_args
            extension.extra_compile_args = given + OPTIONS + PROFILE_OPTIONS
            extension.extra_link_args += ["-g0", *PROFILE_OPTIONS]
        return found
    except (Exception, SystemExit) as error:  # It exits where it cannot compile.
        go_without(error)
        return []


def description() -> str:
    """The README as a package index can show it: a link to a file leads nowhere there,
    so its text, which is the path of the file, stands alone."""
    text = Path("README.md").read_text(encoding="utf-8")
    text = re.sub(r"!\[.*\)\n+", "", text)  # An image would not load either.
    return re.sub(r"\[([^]]+)\]\((?!https?:)[^)]+\)", r"\1", text)


setup(
    long_description=description(),
    ext_modules=extensions(),
    cmdclass={"build_ext": BuildCore},
)

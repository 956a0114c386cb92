"""Run mypyc, the C compiler and the linker.

setuptools does not run them, as it neither limits their number across libraries nor
keeps the output that tells why one has failed.
"""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import sysconfig
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from core_build import machine, reasons, toolchain
from core_build.reasons import BuildFailed

_PARTS = 8  # The modules are compiled as this many files. Fewer take more memory each.
# The kernel kills gcc's child, cc1, and gcc reports that with an ordinary exit status.
_OUT_OF_MEMORY = re.compile(
    r"\bKilled\b|out of memory|memory exhausted|Cannot allocate memory|\bMemoryError$",
    re.MULTILINE,
)


@dataclass
class Library:
    name: str
    sources: list[str]
    flags: list[str]


def compile_core(work: Path, output: Path) -> None:
    """Build all libraries in ``output``, or raise BuildFailed."""
    generated = _generate_c(work / "c")
    (core,) = (each for each in generated if each.name == toolchain.CORE_LIBRARY)
    loaders = [each for each in generated if each is not core]
    core.sources = _joined(core.sources)
    jobs = machine.parallel_jobs()
    print(f"running {jobs} C compiler(s) at once", file=sys.stderr)
    options = [*toolchain.python_includes(), *toolchain.options(jobs)]
    _precompile_header(loaders, work / "header", options)

    compile_commands, link_commands = [], []
    suffix = sysconfig.get_config_var("EXT_SUFFIX")
    for library in [core, *_written_in_c(), *loaders]:  # The slowest start first.
        folder = work / "objects" / library.name
        folder.mkdir(parents=True, exist_ok=True)
        command = [*toolchain.compile_command(), *library.flags, *options]
        objects = []
        for source in library.sources:
            objects.append(str(folder / f"{Path(source).stem}.o"))
            compile_commands.append([*command, "-c", source, "-o", objects[-1]])
        file = output / (library.name.replace(".", "/") + suffix)
        file.parent.mkdir(parents=True, exist_ok=True)
        command = [*toolchain.link_command(), *objects, *options]
        link_commands.append([*command, "-o", str(file)])
    _run_all("the C compiler", compile_commands, jobs)
    _run_all("the linker", link_commands, jobs)


def _generate_c(folder: Path) -> list[Library]:
    folder.mkdir(parents=True, exist_ok=True)
    listing = folder / "libraries.json"
    script = Path(__file__).with_name("generate.py")
    modules = toolchain.MODULE_LIST.read_text().split()
    _run("mypyc", [sys.executable, "-P", str(script), str(listing), *modules])
    return [Library(**fields) for fields in json.loads(listing.read_text())]


def _written_in_c() -> list[Library]:
    lua = Path("felixresp/commands/scripts/lua/native")
    return [
        Library("felixresp.native", ["felixresp/native.c"], []),
        Library("felixresp.native_lua", sorted(map(str, lua.glob("*.c"))), []),
    ]


def _joined(sources: list[str]) -> list[str]:
    """Merge the modules' C files into a few, as each file spends long on the same
    headers."""
    modules = [name for name in sources if "__native_felixresp___" in name]
    modules.sort(key=os.path.getsize)  # This balances the sizes of the parts.
    parts = []
    for number, first in enumerate(modules[:_PARTS]):
        part = Path(first).with_name(f"part_{number}.c")
        names = [Path(name).name for name in modules[number::_PARTS]]
        part.write_text("".join(f'#include "{name}"\n' for name in names))
        parts.append(str(part))
    return parts + [name for name in sources if name not in modules]


def _precompile_header(
    loaders: list[Library], folder: Path, options: list[str]
) -> None:
    """Precompile Python.h, on which the small libraries spend most of their time.
    gcc uses the result; other compilers ignore it, or fail to make it."""
    folder.mkdir(exist_ok=True)
    command = [*toolchain.compile_command(), *loaders[0].flags, *options]
    files = [str(toolchain.python_header()), "-o", str(folder / "Python.h.gch")]
    with suppress(BuildFailed):
        _run("the C compiler", [*command, *files])
        for loader in loaders:
            loader.flags.append(f"-I{folder}")


def _run_all(tool: str, commands: list[list[str]], jobs: int) -> None:
    pool = ThreadPoolExecutor(jobs)
    try:
        for future in as_completed(pool.submit(_run, tool, each) for each in commands):
            future.result()
    finally:
        pool.shutdown(cancel_futures=True)


def _run(tool: str, command: list[str]) -> None:
    done = subprocess.run(
        command,
        env=os.environ | {"LC_ALL": "C"},  # The messages are searched in English.
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        check=False,
    )
    sys.stderr.write(done.stdout)
    if done.returncode == 0:
        return
    if done.returncode == -signal.SIGKILL or _OUT_OF_MEMORY.search(done.stdout):
        raise BuildFailed(reasons.out_of_memory(tool))
    errors = (line for line in done.stdout.splitlines() if "error:" in line.lower())
    first_error = next(errors, f"exit status {done.returncode}")
    raise BuildFailed(reasons.failed(tool, first_error))

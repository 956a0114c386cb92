"""Why an installation has no compiled core, as `felixresp --version` prints it."""

from __future__ import annotations

from dataclasses import dataclass

# pip's wheel cache does not know of FELIX_CORE, or that a build has failed.
_REINSTALL = (
    "run FELIX_CORE=compiled pip install . in felixresp's checkout"
    " (for a URL, add --force-reinstall --no-cache-dir)"
)


@dataclass(frozen=True)
class Reason:
    cause: str
    next_step: str

    def __str__(self) -> str:
        return f"No compiled core: {self.cause}.\nTo get it, {self.next_step}."


class BuildFailed(Exception):
    def __init__(self, reason: Reason) -> None:
        super().__init__(reason)
        self.reason = reason


NOT_WANTED = Reason("it was installed with FELIX_CORE=python", _REINSTALL)
PLAIN_WHEEL = Reason(
    "this is the plain wheel, which pip takes where no compiled wheel fits",
    "run FELIX_CORE=compiled pip install . in felixresp's checkout, on Linux",
)
WRONG_PLATFORM = Reason(
    "the compiled core needs Linux and CPython", "run the server in a container"
)
NO_HEADERS = Reason(
    "the build did not find Python's headers",
    f"install them (on Debian: apt install python3-dev) and {_REINSTALL}",
)


def no_compiler(program: str) -> Reason:
    return Reason(
        f"the build found no C compiler ({program})",
        f"install one (on Debian: apt install gcc libc6-dev) and {_REINSTALL}",
    )


def out_of_memory(tool: str) -> Reason:
    return Reason(
        f"{tool} was killed or ran out of memory",
        f"give the build 1 GB of memory and {_REINSTALL}",
    )


def failed(tool: str, error: str) -> Reason:
    return Reason(f"{tool} failed: {error}", f"{_REINSTALL}, and fix what it reports")

"""The Dockerfile without Docker: its steps run in folders that debootstrap makes.

    python -m tests.image DIRECTORY

Needs Linux, root, debootstrap and micromamba, and takes minutes. The container has
processes and a network of its own, so nothing outside can reach it.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import yaml

from tests.support.children import children
from tests.support.repository import ROOT
from tests.support.waiting import WAIT_S

MIRROR = "http://deb.debian.org/debian"
SEARCHED = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
CERTIFICATES = "pip-certificates.crt"
TRUSTING = ("PIP_CERT", "NODE_EXTRA_CA_CERTS")
# As a container has them; a network that has only itself.
APART = ("unshare", "--net", "--pid", "--fork", "--kill-child", "--mount", "--")
WITH_PROC = 'mount -t proc proc "$1/proc"; shift; exec "$@"'
WITH_ITSELF = f"ip link set lo up; {WITH_PROC}"


class Stage:
    """One FROM, as a folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.environment = {"PATH": SEARCHED}
        self.user = "0"
        self.commands: dict[str, list[str]] = {}  # by instruction

    def inside(self, command: Sequence[str]) -> list[str]:
        """It has no variables but those of the Dockerfile."""
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        chroot = ["chroot", f"--userspec={self.user}:{self.user}", str(self.folder)]
        return [*chroot, "env", "-i", *variables, *command]

    def run(self, command: Sequence[str]) -> None:
        machine = []
        if "PIP_CERT" in os.environ:  # So this machine reaches the package indexes.
            shutil.copy(os.environ["PIP_CERT"], self.folder / CERTIFICATES)
            machine += [f"{name}=/{CERTIFICATES}" for name in TRUSTING]
        shell = ["sh", "-ec", WITH_PROC, "sh", str(self.folder)]
        step = self.inside([*machine, *command])
        subprocess.run(["unshare", "--mount", "--", *shell, *step], check=True)

    def start(self, command: Sequence[str]) -> subprocess.Popen[str]:
        """As process 1 of a container."""
        shell = ["sh", "-ec", WITH_ITSELF, "sh", str(self.folder)]
        return subprocess.Popen(
            [*APART, *shell, *self.inside(command)],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )


def instructions() -> Iterator[tuple[str, str]]:
    text = re.sub(r"\\\n\s*", "", (ROOT / "Dockerfile").read_text())
    for line in re.findall("^[A-Z].*", text, re.MULTILINE):
        word, _, rest = line.partition(" ")
        yield word, rest


def build(work: Path) -> Stage:
    """The last stage."""
    stages: dict[str, Stage] = {}
    stage = Stage(work)
    for word, rest in instructions():
        print(f"== {word} {rest}", flush=True)
        match word:
            case "FROM":
                image, _, name = rest.partition(" AS ")
                stage = stages[name] = Stage(work / (name or "image"))
                make_base_image(work, image, stage.folder)
            case "RUN":
                stage.run(["/bin/sh", "-c", rest])
            case "COPY" if rest.startswith("--from="):
                origin, source, target = rest.removeprefix("--from=").split()
                copy_tree(stages[origin].folder / source[1:], stage.folder / target[1:])
            case "COPY":
                copy_context(stage.folder / rest.split()[1][1:])
            case "ENV":
                stage.environment |= dict(x.split("=", 1) for x in shlex.split(rest))
            case "USER":
                stage.user = rest
            case "HEALTHCHECK":
                stage.commands[word] = json.loads(rest.partition("CMD ")[2])
            case "ENTRYPOINT":
                stage.commands[word] = json.loads(rest)
            case "VOLUME" | "EXPOSE":
                pass
            case _:
                sys.exit(f"tests/image.py does not know {word}")
    return stage


def make_base_image(work: Path, image: str, folder: Path) -> None:
    """Debian, and conda-forge's build of the language where Docker's image has one."""
    language, version, *variant = re.split("[:-]", image)
    (suite,) = set(variant) - {"slim"}
    copy_system(system(work, suite), folder)

    packages = {"python": [f"python={version}", "pip"], "node": [f"nodejs={version}"]}
    prefix = folder / "usr/local"
    shutil.rmtree(prefix)
    create = "micromamba", "create", "-y", "-q", "-c", "conda-forge", "--always-copy"
    place = "-p", str(prefix), "--relocate-prefix", "/usr/local"
    subprocess.run([*create, *place, *packages[language]], check=True)


def system(work: Path, suite: str) -> Path:
    folder = work / suite
    if not folder.exists():
        making = work / f"{suite}.new"
        shutil.rmtree(making, ignore_errors=True)
        options = "--variant=minbase", "--include=ca-certificates"
        command = ["debootstrap", *options, suite, str(making), MIRROR]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        making.rename(folder)
    return folder


def copy_system(system: Path, folder: Path) -> None:
    shutil.rmtree(folder, ignore_errors=True)
    copy_tree(system, folder)
    shutil.copy("/etc/resolv.conf", folder / "etc")


def copy_tree(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    subprocess.run(["cp", "-a", "--reflink=auto", source, target], check=True)


def copy_context(target: Path) -> None:
    """What .dockerignore leaves of the checkout."""
    rules = (ROOT / ".dockerignore").read_text().split()
    assert rules[0] == "*"
    unwanted = [rule.removeprefix("**/") for rule in rules if rule.startswith("**/")]
    target.mkdir(parents=True)
    for name in (rule[1:] for rule in rules if rule.startswith("!")):
        if (ROOT / name).is_dir():
            ignore = shutil.ignore_patterns(*unwanted)
            shutil.copytree(ROOT / name, target / name, ignore=ignore)
        else:
            shutil.copy(ROOT / name, target / name)


def try_out(stage: Stage) -> None:
    """Lines come at once; it is ready, and process 1 heeds SIGTERM."""
    container = stage.start(stage.commands["ENTRYPOINT"])
    try:
        assert "(compiled core)" in wait_for(container, " ready on ")
        check_and_stop(container, stage.inside(stage.commands["HEALTHCHECK"]))
        wait_for(container, "SIGTERM asks for a stop")
        wait_for(container, "stopped in ")
        assert container.wait() == 0
    finally:
        container.kill()  # What it started ends with it.


def try_dashboard(stage: Stage) -> None:
    """The service of compose.yaml is healthy, although there is no server."""
    services = yaml.safe_load((ROOT / "compose.yaml").read_text())["services"]
    service = services["dashboard"]
    container = stage.start([*stage.commands["ENTRYPOINT"], *service["command"]])
    try:
        wait_for(container, "the queues are on ")
        check_and_stop(container, stage.inside(service["healthcheck"]["test"][1:]))
        assert container.wait(WAIT_S) == 0
    finally:
        container.kill()


def check_and_stop(container: subprocess.Popen[str], health: Sequence[str]) -> None:
    (first,) = children(container.pid)
    enter = ["nsenter", f"--target={first}", "--net", "--pid", "--"]
    subprocess.run([*enter, *health], check=True, timeout=WAIT_S)
    os.kill(first, signal.SIGTERM)


def wait_for(container: subprocess.Popen[str], words: str) -> str:
    """The line with these words, which may come after warnings."""
    assert container.stdout
    for line in container.stdout:
        print(line, end="", flush=True)
        if words in line:
            return line
    sys.exit(f"the container ended, and never said {words!r}")


if __name__ == "__main__":
    began = time.monotonic()
    place = Path(sys.argv[1]).absolute()
    place.mkdir(parents=True, exist_ok=True)
    built = build(place)
    try_out(built)
    try_dashboard(built)
    print(f"the image works; this took {time.monotonic() - began:.0f} s")

"""Each framework gets an environment of its own, as their redis-py releases differ."""

from __future__ import annotations

import shutil
import subprocess
import sys
import venv
from collections.abc import Sequence
from pathlib import Path

ON_STREAMS = {
    "faststream": ("faststream[redis]==0.7.9",),
    "process_redis_events": ("process-redis-events==5.0.6",),
    "redis_streams_pypi": ("redis-streams==0.3.0", "typing_extensions", "tabulate"),
    "redispy_raw": ("redis>=8.1", "hiredis"),
    "taskiq": ("taskiq==0.13.0", "taskiq-redis==1.2.4"),
    "walrus": ("walrus==0.9.8",),
}
ON_OTHER_TYPES = {
    "celery": ("celery[redis]==5.7.0", "kombu==5.7.0", "redis==8.2.1"),
    # With redis-py 8.2.1 a worker can take a minute to end, on Redis too.
    "rq": ("rq==3.1.0", "redis==8.1.0"),
    "dramatiq": ("dramatiq==2.2.1", "redis==8.2.1"),
    "arq": ("arq==0.28.0", "redis==5.3.1"),
    "bullmq": ("bullmq@6.9.14", "ioredis@6.2.0"),
    "sidekiq": (),
    "pydocket": ("pydocket==0.36.5",),
}
PACKAGES = ON_STREAMS | ON_OTHER_TYPES


def install(name: str, home: Path) -> list[str]:
    """Return the command that runs a program. An installation in ``home`` is used."""
    if name == "sidekiq":
        if not shutil.which("sidekiq"):
            msg = "needs sidekiq: apt-get install ruby-sidekiq"
            raise SystemExit(msg)
        return ["ruby"]
    if not (home / ".ok").exists():
        (_from_npm if name == "bullmq" else make_environment)(home, PACKAGES[name])
        (home / ".ok").touch()
    if name == "bullmq":
        return ["env", f"NODE_PATH={home}/node_modules", "node"]
    return [f"{home}/bin/python"]


def make_environment(home: Path, packages: Sequence[str]) -> None:
    """With uv where there is one: it takes a fifth of pip's time."""
    venv.create(home, symlinks=True)
    python = f"--python={home}/bin/python"
    command = [sys.executable, "-m", "pip", python, "install"]
    if shutil.which("uv"):
        command = ["uv", "pip", "install", python]
    subprocess.run([*command, "-q", *packages], check=True)


def _from_npm(home: Path, packages: Sequence[str]) -> None:
    options = "--silent", "--ignore-scripts", "--no-audit", f"--prefix={home}"
    subprocess.run(["npm", "install", *options, *packages], check=True)

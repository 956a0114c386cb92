"""Run Celery's own integration tests of tasks and the canvas, on a felixresp server.

    python -m tests.celery.upstream felixresp [--only tasks] [PYTEST ARGUMENTS]
    python -m tests.celery.upstream redis

The tests come from the source distribution of the installed Celery. A run takes
minutes, most of them waiting.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tarfile
import tempfile
from importlib.metadata import version
from pathlib import Path

from tests.support.repository import ROOT
from tests.support.server_process import HOST, ServerProcess, environment

FILES = {name: f"t/integration/test_{name}.py" for name in ("tasks", "canvas")}
PLUGINS = "pytest-rerunfailures", "pytest-subtests", "pytest-timeout"
# It publishes a property that is no JSON, and excuses only URLs that begin with redis.
ONLY_FOR_AMQP = (
    f"{FILES['canvas']}::test_chain::test_chord_header_id_duplicated_on_rabbitmq"
)
# For pytest's -p. Celery's fixtures make their applications with TestApp.
CONFIGURING = """
import celery.contrib.testing.app as testing
import felixresp.celery

plain = testing.TestApp

def configured(*args, **kwargs):
    app = plain(*args, **kwargs)
    felixresp.celery.configure(app)
    return app

testing.TestApp = configured
"""


def fetch(home: Path) -> Path:
    """Return a folder with Celery's tests, and without its package."""
    pip, name = (sys.executable, "-m", "pip", "-q"), f"celery-{version('celery')}"
    source = "--no-binary=celery", name.replace("-", "==")
    subprocess.run([*pip, "download", "--no-deps", f"-d{home}", *source], check=True)
    with tarfile.open(home / f"{name}.tar.gz") as archive:
        wanted = f"{name}/t/", f"{name}/pyproject.toml"
        members = [one for one in archive if one.name.startswith(wanted)]
        archive.extractall(home, members, filter="data")
    target = f"--target={home / name}"
    subprocess.run([*pip, "install", "--no-deps", target, *PLUGINS], check=True)
    return home / name


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("scheme", choices=("felixresp", "redis"))
    parser.add_argument("--only", choices=FILES, help="run one file of tests")
    options, for_pytest = parser.parse_known_args()
    files = [FILES[options.only]] if options.only else FILES.values()
    with (
        tempfile.TemporaryDirectory() as home,
        ServerProcess.start(Path(home, "data")) as server,
    ):
        folder = fetch(Path(home))
        command = [sys.executable, "-m", "pytest", *files]
        command += ["-p", "celery.contrib.pytest"]
        if options.scheme == "felixresp":
            (folder / "configuring.py").write_text(CONFIGURING)
            command += ["-p", "configuring", "--deselect", ONLY_FOR_AMQP]
        variables = {
            "PYTHONPATH": str(ROOT),
            "TEST_BROKER": f"{options.scheme}://{HOST}:{server.port}",
            "TEST_BACKEND": server.url,
            "REDIS_HOST": HOST,
            "REDIS_PORT": str(server.port),
            "WORKER_LOGLEVEL": "INFO",  # Two tests read the worker's log.
        }
        env = environment() | variables
        return subprocess.call([*command, *for_pytest], cwd=folder, env=env)


if __name__ == "__main__":
    sys.exit(main())

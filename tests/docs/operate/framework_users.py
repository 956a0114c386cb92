"""``python -m tests.docs.operate.framework_users DIR``: run Celery, BullMQ, RQ and
Sidekiq as their users of acl.md.

The programs are those of conformance/frameworks. Each must pass with the user default
turned off, and ACL LOG must stay empty. Each framework is installed in a folder of DIR,
unless it is there already.
"""

from __future__ import annotations

import argparse
import secrets
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from redis import Redis

from conformance.frameworks.__main__ import Run, passes, runs_of
from conformance.servers import shard_flags
from tests.docs.support.rules import PASSWORD, celery_user, printed, turn_default_off
from tests.support.server_process import HOST, ServerProcess

_USERS = "celery", "bullmq", "rq", "sidekiq"


def _prepare(user: str, installed: Path, admin: Redis, port: int, database: int) -> Run:
    """Create a framework's user, and return the run of its program."""
    run_id = secrets.token_hex(4)
    rule = printed(user)
    if user == "celery":
        rule = celery_user(f"ranked-{run_id}", f"slow-{run_id}", database=database)
    rule.create(admin, name=user)
    url = f"redis://{user}:{PASSWORD}@{HOST}:{port}/{database}"
    (run,) = runs_of(user, installed / user, {"as its user": url})
    variables = {**run.variables, "RUN_ID": run_id, "DEFAULT_NAMES": "1"}
    return run._replace(variables=variables)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("installed", type=Path, metavar="DIR")
    parser.add_argument("--only", choices=_USERS, action="append")
    parser.add_argument(
        "--shards", action="store_true", help="through a router, in database 1"
    )
    options = parser.parse_args()
    flags, database = (shard_flags(), 1) if options.shards else ([], 0)
    with (
        tempfile.TemporaryDirectory() as folder,
        ServerProcess.start(Path(folder), "--durability", "none", *flags) as server,
        turn_default_off(server.port) as admin,
        ThreadPoolExecutor(len(_USERS)) as pool,
    ):
        runs = [
            _prepare(user, options.installed.absolute(), admin, server.port, database)
            for user in options.only or _USERS
        ]
        passed = list(pool.map(passes, runs))
        denials = admin.acl_log(128)
    for entry in denials:
        print("ACL LOG: {username} was denied the {reason} {object}".format(**entry))
    return 0 if all(passed) and not denials else 1


if __name__ == "__main__":
    sys.exit(main())

"""Enqueue a job for each file, for worker.py: python producer.py FILE...

If the connection breaks before the reply, redis-py resends the command. IDMP lets the
server deduplicate the job.
"""

from __future__ import annotations

import os
import socket
import sys
from uuid import uuid4

import redis
from redis.backoff import ConstantBackoff
from redis.connection import parse_url
from redis.retry import Retry

# The server remembers each producer's last 100 deduplication keys for 100 seconds.
PRODUCER = f"{socket.gethostname()}-{os.getpid()}"
# Older versions of redis-py retry only the errors listed in both options below.
ERRORS = (redis.ConnectionError, redis.TimeoutError, OSError)
OPTIONS = {
    "decode_responses": True,
    "retry": Retry(ConstantBackoff(1), retries=10, supported_errors=ERRORS),
    "retry_on_error": list(ERRORS),
    "socket_timeout": 5,
}


def enqueue(client: redis.Redis, file: str) -> str:
    """Return the ID of the new entry."""
    job = ("file", os.fsencode(os.path.abspath(file)))
    key = uuid4().hex
    return str(client.execute_command("XADD jobs IDMP", PRODUCER, key, "*", *job))


def main() -> None:
    url = os.environ.get("REDIS_URL", "redis://localhost:6379")
    # With from_url, options in the URL would win over ours.
    pool = redis.ConnectionPool(**parse_url(url) | OPTIONS)
    client = redis.Redis(connection_pool=pool)
    for file in sys.argv[1:]:
        print(enqueue(client, file), file)


if __name__ == "__main__":
    main()

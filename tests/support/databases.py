"""Temporary servers that applications have: MariaDB, and PgBouncer."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.support.needs import find, require
from tests.support.server_process import HOST, free_port
from tests.support.waiting import until


@contextmanager
def mariadb() -> Iterator[int]:
    """Its port. It has an empty database ``shop``, and lets any user in."""
    with tempfile.TemporaryDirectory() as name:
        Path(name, "shop").mkdir()
        port = free_port()
        words = [
            *("--no-defaults", "--skip-grant-tables", "--user=root"),
            *(f"--datadir={name}", f"--socket={name}/socket"),
            *(f"--bind-address={HOST}", f"--port={port}"),
            *("--innodb-log-file-size=4M", "--innodb-buffer-pool-size=16M"),
        ]
        with _running("mariadbd", words, port):
            yield port


@contextmanager
def pgbouncer(
    postgres_port: int, pool_mode: str = "transaction", more: str = ""
) -> Iterator[int]:
    """Its port. Each transaction or session gets another connection to PostgreSQL."""
    with tempfile.TemporaryDirectory() as name:
        port, settings = free_port(), Path(name, "pgbouncer.ini")
        settings.write_text(
            f"[databases]\n* = host={HOST} port={postgres_port} user=postgres\n"
            f"[pgbouncer]\nlisten_addr = {HOST}\nlisten_port = {port}\n"
            f"unix_socket_dir =\nauth_type = any\npool_mode = {pool_mode}\n"
            f"server_round_robin = 1\nserver_login_retry = 0.2\n{more}\n"
        )
        user = []
        if os.geteuid() == 0:  # It refuses to run as root.
            shutil.chown(name, "nobody")
            user = ["--user=nobody"]
        with _running("pgbouncer", [*user, str(settings)], port):
            yield port


@contextmanager
def _running(program: str, words: Sequence[str], port: int) -> Iterator[None]:
    require(program)

    def listens() -> bool:
        if process.poll() is not None:
            log.seek(0)
            raise RuntimeError(log.read())
        with suppress(OSError), socket.create_connection((HOST, port)):
            return True
        return False

    with (
        tempfile.TemporaryFile("w+") as log,
        subprocess.Popen([find(program), *words], stdout=log, stderr=log) as process,
    ):
        try:
            until(listens)
            yield
        finally:
            process.kill()

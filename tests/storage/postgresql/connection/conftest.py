"""A PostgreSQL that asks for passwords, and a name server."""

import pytest

from felixresp.storage.postgresql.connection import resolver
from tests.support.name_server import NameServer
from tests.support.postgresql import Postgres, execute, new_database
from tests.support.waiting import WAIT_S


@pytest.fixture(scope="package")
def guarded():
    with Postgres() as postgres:
        postgres.require_passwords()
        yield postgres


class Login:
    """A role with a database of its own. Its URL names a password file."""

    def __init__(self, admin_url, file):
        self.admin_url, self.file = admin_url, file
        self.name = name = admin_url.rpartition("/")[2]
        execute(admin_url, f"create role {name} login")
        execute(admin_url, f"alter database {name} owner to {name}")
        self.url = admin_url.replace("postgres@", f"{name}@") + f"?passfile={file}"
        file.touch(0o600)

    def set_password(self, password):
        execute(self.admin_url, f"alter role {self.name} password '{password}'")

    def write_password(self, text):
        self.file.write_text(f"*:*:*:{self.name}:{text}\n")


@pytest.fixture
def login(guarded, tmp_path):
    with new_database(guarded) as url:
        yield Login(url, tmp_path / "passwords")


@pytest.fixture
def dns(monkeypatch):
    """No lookup counts as slow, however busy the machine is."""
    monkeypatch.setattr(resolver, "_SLOW_S", WAIT_S)
    server = NameServer(monkeypatch)
    yield server
    server.until_unused()

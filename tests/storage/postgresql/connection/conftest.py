"""A PostgreSQL that asks for passwords."""

import pytest

from tests.support.postgresql import Postgres, execute, new_database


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

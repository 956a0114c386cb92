"""A URL that psql takes works, or its refusal says what to change."""

import re

import pytest

from felixresp.storage.base import StoreError
from felixresp.storage.postgresql.connection.connecting import MISCONFIGURED
from felixresp.storage.postgresql.connection.keywords import HONOURED, IGNORED, LACKING
from felixresp.storage.postgresql.connection.url import Url
from tests.storage.postgresql.harness import on_link
from tests.support.repository import ROOT

pytestmark = pytest.mark.slow(everywhere=True)


def show(url, setting="search_path"):
    return on_link(url, lambda link: link.fetch(f"show {setting}"))[0][0]


def test_harmless_options_are_not_sent_to_postgresql(postgres):
    options = [f"{name}=1" for name in IGNORED]
    options += [f"{n}={row.harmless[0]}" for n, row in LACKING.items() if row.harmless]

    assert show(f"{postgres.url}?connect_timeout=10&{'&'.join(options)}") == "felixresp"


@pytest.mark.parametrize(
    "query", ["work_mem=7MB", "options=-c%20work_mem%3D7MB", "options=-c+work_mem=7MB"]
)
def test_settings_are_sent(postgres, query):
    assert show(f"{postgres.url}?{query}", "work_mem") == "7MB"


@pytest.mark.parametrize(
    ("query", "words"),
    [
        ("channel_binding=require", "channel_binding.*sslmode=verify-full"),
        ("gssencmode=require", "gssencmode"),
        ("require_auth=scram-sha-256", "require_auth"),
        ("oauth_client_secret=s3cret", "oauth_client_secret"),
        ("ssl=true", "sslmode=require"),
        ("connect_timeout=soon", "connect_timeout takes whole seconds"),
        ("sslmode=strict", "sslmode"),
        ("sslmode=verify-full", "add sslrootcert=system"),
        ("sslmode=require&sslrootcert=system", "needs sslmode=verify-full"),
        ("sslmode=verify-ca&sslrootcert=absent.crt", "sslrootcert names absent.crt"),
        ("pgbouncer=true", '"pgbouncer"; remove it from the URL'),
    ],
)
def test_a_refusal_names_the_option(postgres, monkeypatch, tmp_path, query, words):
    monkeypatch.setenv("HOME", str(tmp_path))

    with pytest.raises((StoreError, *MISCONFIGURED), match=words) as raised:
        show(f"{postgres.url}?{query}")

    assert "s3cret" not in str(raised.value)


def test_an_option_for_security_is_ignored_nowhere(postgres, monkeypatch, tmp_path):
    services = tmp_path / "services"
    services.write_text(
        f"[plain]\nhost=127.0.0.1\nport={postgres.port}\nuser=postgres\npassword=5%\n"
        "[bound]\nchannel_binding=require\n"
    )
    monkeypatch.setenv("PGSERVICEFILE", str(services))
    monkeypatch.setenv("PGCHANNELBINDING", "require")

    with pytest.raises(StoreError, match="service file sets channel_binding"):
        show("postgresql://?service=bound")
    with pytest.raises(StoreError, match="PGCHANNELBINDING sets channel_binding"):
        show("postgresql://?service=plain")
    assert show("postgresql://?service=plain&channel_binding=prefer") == "felixresp"


@pytest.mark.parametrize("written", ["5%", "5%%"], ids=["libpq", "earlier releases"])
def test_a_service_file_may_have_a_percent_sign(monkeypatch, tmp_path, written):
    (services := tmp_path / "services").write_text(f"[jobs]\npassword={written}\n")
    monkeypatch.setenv("PGSERVICEFILE", str(services))

    assert Url("postgresql://?service=jobs").password().text == "5%"


@pytest.mark.parametrize(("given", "seconds"), [("", 5), ("0", 5), ("12", 12)])
def test_the_timeout_is_never_endless(given, seconds):
    assert Url(f"postgresql://db/jobs?connect_timeout={given}").connect_max_s == seconds


@pytest.mark.parametrize(
    ("password", "written"),
    [
        ("db:5432/?Action=connect&X=a%2F", r"db\:5432/?Action=connect&X=a%2F"),
        ("a\\:b\\", r"a\\\:b\\"),
        (r"a:b\c", r"a:b\c"),  # As earlier releases read it.
    ],
)
def test_the_password_file_has_escapes(login, password, written):
    login.set_password(password)
    login.write_password(written)

    assert show(login.url) == "felixresp"


@pytest.mark.parametrize(
    ("url", "password"),
    [
        ("ann@db/jobs?", "first"),
        ("ann:own@db/jobs?", "own"),
        ("ann@db:6432/jobs?", "port"),
        ("?host=db&port=6432&user=ann&", "port"),
        ("ann@other,db/jobs?", "first"),
        ("ann@[::1]/jobs?", "ipv6"),
        ("ann@/jobs?host=/run/postgresql&", "socket"),
        ("bob@/jobs?host=/run/pool&", "directory"),
        ("bob@db/jobs?", ""),
    ],
)
def test_the_first_matching_line_counts(tmp_path, url, password):
    (file := tmp_path / "passwords").touch(0o600)
    file.write_text(
        "# a comment\r\nbroken\ndb:5432:jobs:ann:first\r\ndb:5432:*:ann:second\n"
        "db:6432:*:*:port\n\\:\\:1:*:*:*:ipv6\n/run/pool:*:*:*:directory\n"
        "localhost:*:*:ann:socket"
    )

    assert Url(f"postgresql://{url}passfile={file}").password().text == password


def test_a_password_file_that_others_may_read_is_named(login):
    login.set_password("right")
    login.write_password("right")
    login.file.chmod(0o640)

    with pytest.raises(MISCONFIGURED, match="passwords is ignored until its mode is"):
        show(login.url)


def test_the_manual_has_each_keyword():
    text = (ROOT / "docs/reference/operations/failover.md").read_text()
    for effect, names in (
        ("Honoured", HONOURED),
        ("Ignored", IGNORED),
        ("Refused", LACKING),
    ):
        cells = re.findall(rf"^\|([^|]*)\| {effect}", text, re.MULTILINE)
        assert set(re.findall(r"\w+", "".join(cells))) == set(names)

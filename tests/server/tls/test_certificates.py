"""What is said of certificates that do not work, before anybody is served."""

from __future__ import annotations

from pathlib import Path

import pytest

from felixresp.config import InvalidSetting, Settings
from felixresp.server.tls.certificates import Certificates, read_contexts
from tests.support.certificates import Authority, Identity, run_openssl
from tests.support.needs import needs

pytestmark = [pytest.mark.slow(everywhere=True), needs("openssl")]


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def server(authority: Authority) -> Identity:
    return authority.issue("server")


@pytest.fixture
def settings(authority: Authority, server: Identity) -> Settings:
    certificate, key = map(str, server)
    return Settings(
        tls_cert_file=certificate,
        tls_key_file=key,
        tls_ca_cert_file=str(authority.file),
    )


@pytest.mark.parametrize(
    ("name", "value", "said"),
    [
        ("tls-cert-file", "", "tls-port needs a certificate; pass --tls-cert-file"),
        ("tls-cert-file", "gone", "cannot read gone: No such file .* --tls-cert-file"),
        ("tls-cert-file", "/dev/null", "/dev/null has no certificate .* --tls-cert"),
        ("tls-key-file", "gone", "cannot read gone: No such file .* --tls-key-file"),
        ("tls-key-file", "/dev/null", "/dev/null has no key .* --tls-key-file-pass"),
        ("tls-ca-cert-file", "", "none can be checked; pass --tls-ca-cert-file"),
        ("tls-ca-cert-file", "/dev/null", "/dev/null has no cert.* --tls-ca-cert-file"),
        ("tls-ca-cert-dir", "gone", "cannot read gone: No such .* --tls-ca-cert-dir"),
        ("tls-ciphers", "none", "OpenSSL knows none .* --tls-ciphers"),
    ],
)
def test_it_names_the_file_and_the_next_step(
    name: str, value: str, said: str, settings: Settings
) -> None:
    settings.set(name, value)

    with pytest.raises(InvalidSetting, match=said):
        read_contexts(settings)


def test_a_key_has_to_fit(authority: Authority, settings: Settings) -> None:
    other = authority.issue("other")
    settings.tls_key_file = str(other.key)

    with pytest.raises(InvalidSetting, match=f"{other.key} does not fit .*server.crt"):
        read_contexts(settings)


def test_ciphers_have_to_fit_the_certificate(settings: Settings) -> None:
    settings.tls_ciphers = "ECDHE-RSA-AES128-GCM-SHA256"  # the key is no RSA key
    settings.tls_protocols = "TLSv1.2"

    with pytest.raises(InvalidSetting, match=r"no client can connect \(no shared"):
        read_contexts(settings)


def test_servers_that_share_a_store_check_each_other(settings: Settings) -> None:
    settings.tls_auth_clients, settings.tls_ca_cert_file = "no", ""
    read_contexts(settings)
    settings.store = "postgresql://felix@db.example/queues"

    with pytest.raises(InvalidSetting, match="pass --tls-ca-cert-file"):
        read_contexts(settings)


def test_an_expired_certificate_is_named(
    authority: Authority,
    settings: Settings,
    capsys: pytest.CaptureFixture[str],
) -> None:
    read_contexts(settings)
    assert capsys.readouterr().err == ""

    old = authority.issue("old")
    authority.expire(old)
    settings.tls_cert_file, settings.tls_key_file = map(str, old)
    read_contexts(settings)

    said = f"clients may refuse {old.certificate}: certificate has expired\n"
    assert capsys.readouterr().err.endswith(said)


def test_a_key_with_a_password_needs_it(
    server: Identity, settings: Settings, tmp_path: Path
) -> None:
    """And nobody is asked for it at the terminal."""
    locked = tmp_path / "locked.key"
    run_openssl(
        "ec", "-in", server.key, "-aes128", "-passout", "pass:s", "-out", locked
    )
    settings.tls_key_file = str(locked)
    with pytest.raises(
        InvalidSetting, match=r"locked\.key has no key .* --tls-key-file"
    ):
        read_contexts(settings)

    settings.tls_key_file_pass = "s"

    read_contexts(settings)


@pytest.mark.parametrize(
    ("given", "taken"),
    [("tlsv1.3", "TLSv1.3"), ("TLSv1.3 TLSv1.2", "TLSv1.2 TLSv1.3"), ("", "")],
)
def test_protocols_are_named_as_in_redis(given: str, taken: str) -> None:
    settings = Settings()
    settings.set("tls-protocols", given)

    assert settings.tls_protocols == taken


def test_protocols_that_can_be_broken_are_refused() -> None:
    with pytest.raises(InvalidSetting, match=r"TLSv1\.2 TLSv1\.3"):
        Settings().set("tls-protocols", "TLSv1.1 TLSv1.2")


@pytest.mark.parametrize("protocol", ["TLSv1.2", "TLSv1.3"])
@pytest.mark.parametrize(
    ("fault", "auth_clients", "setting"),
    [
        ("", "yes", ""),
        ("for servers only", "no", ""),
        ("for servers only", "yes", "--tls-auth-clients no"),
        ("for servers only", "optional", "--tls-auth-clients no"),
        ("of another authority", "no", "--tls-ca-cert-file"),
        ("expired", "no", "--tls-cert-file"),
    ],
)
def test_what_other_servers_would_refuse_is_logged_at_a_start_and_a_reload(
    fault, auth_clients, setting, protocol, tmp_path, capsys
):
    authority = Authority(tmp_path)
    issuer = Authority(tmp_path, "other") if "another" in fault else authority
    identity = issuer.issue("server", for_clients="servers only" not in fault)
    if fault == "expired":
        authority.expire(identity)
    settings = Settings(
        store="postgresql://",
        tls_cert_file=str(identity.certificate),
        tls_key_file=str(identity.key),
        tls_ca_cert_file=str(authority.file),
        tls_auth_clients=auth_clients,
        tls_protocols=protocol,
    )

    Certificates(settings).reload(settings)

    log = capsys.readouterr().err
    errors = [line for line in log.splitlines() if " error " in line]
    assert [line.endswith(setting) for line in errors] == [True] * (2 if setting else 0)
    assert "was read again" in log

"""A page of somebody else cannot read these by giving this machine a name."""

from __future__ import annotations

import pytest

from felixresp.tools.web.access.public_url import PublicURL

PROXIED = PublicURL.read("https://Ops.example:8443/queues/")


@pytest.mark.parametrize(
    "host", ["127.0.0.1:8379", "localhost", "LOCALHOST:1", "[::1]:8379", "10.0.0.7"]
)
def test_addresses_are_no_names(host: str) -> None:
    assert PublicURL().is_ours(host)
    assert PROXIED.is_ours(host)


@pytest.mark.parametrize(
    "host",
    ["", "evil.example", "localhost.evil.example", "127.0.0.1.evil.example", "["],
)
def test_other_names_are_not_ours(host: str) -> None:
    assert not PublicURL().is_ours(host)
    assert not PROXIED.is_ours(host)


def test_the_name_that_was_given_is_ours() -> None:
    expected = PublicURL("ops.example:8443", "/queues", is_secure=True)
    assert expected == PROXIED
    assert PROXIED.is_ours("ops.example:8443")
    assert not PROXIED.is_ours("ops.example")


def test_forms_come_from_these_pages() -> None:
    here = "127.0.0.1:8379"

    assert PublicURL().is_from_here("http://127.0.0.1:8379", here)
    assert PublicURL().is_from_here("", here)
    assert not PublicURL().is_from_here("http://127.0.0.1:9000", here)
    assert not PublicURL().is_from_here("null", here)
    assert not PublicURL().is_from_here("http://[", here)
    assert PROXIED.is_from_here("https://ops.example:8443", here)


@pytest.mark.parametrize(
    "url",
    [
        "ops.example",
        "ftp://ops.example",
        "https://u@x/",
        "https://:secret@x/",
        "https://u:secret/",
        "https://u:1/secret@x/",
        "https://u:[secret]@x/",
    ],
)
def test_what_is_no_address_of_pages_is_refused(url: str) -> None:
    with pytest.raises(
        ValueError, match=r"^--public-url must have the form https://HOST/PATH$"
    ):
        PublicURL.read(url)


@pytest.mark.parametrize(("scheme", "port"), [("https", 443), ("http", 80)])
@pytest.mark.parametrize("given", ["ops.example", "ops.example:{}"])
@pytest.mark.parametrize("sent", ["ops.example", "OPS.example:{}"])
def test_the_default_port_may_be_named_or_left_out(
    scheme: str, port: int, given: str, sent: str
) -> None:
    address = PublicURL.read(f"{scheme}://{given.format(port)}/queues")

    assert address.is_ours(sent.format(port))
    assert address.is_from_here(f"{scheme}://{sent.format(port)}", "127.0.0.1:8379")
    assert not address.is_ours("ops.example:8443")
    assert not address.is_ours(f"evil.example:{port}")

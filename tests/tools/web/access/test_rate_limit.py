"""Guessing passwords is slow, and does not lock out others."""

from __future__ import annotations

import pytest

from felixresp.tools.web.access.rate_limit import TRIES, TRIES_S, LoginRateLimiter


class Clock:
    now = 1000.0

    def __call__(self) -> float:
        return self.now


def test_so_many_are_taken_and_then_one_waits() -> None:
    clock = Clock()
    tries = LoginRateLimiter(clock)

    for _ in range(TRIES):
        assert tries.wait_s("10.0.0.1") == 0
        tries.begin("10.0.0.1")

    assert tries.wait_s("10.0.0.1") == TRIES_S
    assert tries.wait_s("10.0.0.2") == 0
    clock.now += TRIES_S
    assert tries.wait_s("10.0.0.1") == 0


def test_a_right_one_does_not_count() -> None:
    tries = LoginRateLimiter(Clock())

    for _ in range(2 * TRIES):
        tries.begin("10.0.0.1")()

    assert tries.wait_s("10.0.0.1") == 0


def test_all_addresses_of_a_house_count_as_one() -> None:
    tries = LoginRateLimiter(Clock())

    for number in range(TRIES):
        tries.begin(f"2001:db8::{number}")

    assert tries.wait_s("2001:db8::ffff") > 0
    assert tries.wait_s("2001:db8:0:1::1") == 0


@pytest.mark.parametrize(
    "form", ["::ffff:10.0.0.{}", "10.0.0.{}:5555", "[2001:db8:0:{}::1]:5555"]
)
def test_an_address_is_the_same_in_any_form(form: str) -> None:
    """A socket for both kinds of IP has those of IPv4 in another form, and a proxy may
    tell the port."""
    tries = LoginRateLimiter(Clock())

    for port in range(TRIES):
        tries.begin(form.format(1).replace("5555", str(5000 + port)))

    assert tries.wait_s(form.format(1)) > 0
    assert tries.wait_s(form.format(2)) == 0


def test_who_has_no_address_is_no_new_one_each_time() -> None:
    tries = LoginRateLimiter(Clock())

    for number in range(TRIES):
        tries.begin(f"unknown {number}")

    assert tries.wait_s("unknown") > 0


def test_it_does_not_remember_the_whole_internet() -> None:
    tries = LoginRateLimiter(Clock())
    for number in range(30_000):
        tries.begin(f"10.{number >> 16}.{number >> 8 & 255}.{number & 255}")

    assert len(tries._failures) == 10_000

"""With --require-sign-in, a server without a password does not open the dashboard."""

import pytest

from felixresp.tools.web.application import _CHANGES, _PAGES
from tests.tools.web.access.test_scraping import header
from tests.tools.web.reader import Reader


@pytest.fixture
def strict(server, redis):  # noqa: ARG001
    with Reader(server.url, requires_sign_in=True) as reader:
        yield reader


def test_nobody_gets_in_while_the_server_has_no_password(strict):
    assert "until the server has a password" in strict.sign_in("default", "any").text

    for route in _PAGES:
        assert strict.get(f"/{route}").path.startswith("/sign-in")
    for route in _CHANGES:
        assert strict.post(f"/{route}", ()).path.startswith("/sign-in")
    assert strict.get("/metrics").status == 401
    assert strict.get("/metrics", Authorization=header("default", "any")).status == 401
    assert strict.get("/live").status == 200


def test_a_password_lets_in_and_only_metrics_take_any_host(strict, reader, redis):
    redis.execute_command("ACL", "SETUSER", "default", ">right")
    headers = {"Authorization": header("default", "right"), "Host": "dashboard:8379"}

    assert strict.sign_in("default", "right").path == "/"
    assert "felixresp_up 1" in strict.get("/metrics", **headers).html
    assert strict.get("/", **headers).status == 403
    assert reader.get("/metrics", **headers).status == 403

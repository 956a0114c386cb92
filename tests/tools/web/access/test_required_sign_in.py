"""Where a sign-in is required, a server without a password does not open the pages."""

import socket

import pytest

from felixresp.cli.web import parser, requires_sign_in
from felixresp.tools.web.access import sessions
from felixresp.tools.web.application import _CHANGES, _PAGES
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.tools.web.access.test_scraping import header
from tests.tools.web.reader import Reader


@pytest.fixture
def strict(server, redis):  # noqa: ARG001
    with Reader(server.url, requires_sign_in=True) as reader:
        yield reader


def names_both_ways_out(text):
    return "--requirepass" in text and "--allow-anonymous" in text


@pytest.mark.parametrize(
    ("flags", "is_required"),
    [
        ("", False),
        ("--listen=127.0.0.2", False),
        ("--listen=::1", False),
        ("--listen=localhost", False),
        ("--require-sign-in", True),
        ("--listen=*", True),
        ("--listen=0.0.0.0", True),
        ("--listen=::", True),
        ("--listen=192.0.2.1", True),
        ("--listen=localhost.example", True),
        ("--listen=* --require-sign-in", True),
        ("--public-url=http://localhost/queues", True),
        ("--listen=* --allow-anonymous", False),
        ("--public-url=https://ops.example --allow-anonymous", False),
    ],
)
def test_it_is_required_where_other_machines_can_connect(flags, is_required):
    assert requires_sign_in(parser().parse_args(flags.split())) is is_required


def test_the_two_flags_exclude_each_other(capsys):
    with pytest.raises(SystemExit):
        parser().parse_args(["--require-sign-in", "--allow-anonymous"])

    assert "not allowed with" in capsys.readouterr().err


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


def test_both_ways_out_are_named_until_there_is_a_password(strict, redis):
    def advised():
        answers = strict.get("/"), strict.get("/metrics"), strict.sign_in("default", "")
        return [names_both_ways_out(answer.text) for answer in answers]

    assert all(advised())
    redis.execute_command("ACL", "SETUSER", "default", ">right")
    assert not any(advised())


@pytest.mark.parametrize("first", ["page", "change"])
def test_a_session_ends_when_the_password_is_removed(strict, redis, first):
    redis.xgroup_create("mail", "senders", mkstream=True)
    redis.execute_command("ACL", "SETUSER", "default", ">right")
    strict.sign_in("default", "right")
    form = strict.get("/ask?do=pause&key=mail&group=senders").forms["do"]

    redis.execute_command("ACL", "SETUSER", "default", "nopass")

    found = strict.get("/") if first == "page" else strict.send(form)
    assert found.path.startswith("/sign-in")
    assert names_both_ways_out(found.text)


def test_another_user_signs_in_while_default_has_no_password(strict, redis):
    redis.execute_command("ACL", "SETUSER", "ann", "on", ">right", "~*", "+@all")

    assert strict.sign_in("ann", "wrong").status == 403
    assert strict.sign_in("ann", "right").path == "/"


@pytest.mark.slow
def test_a_server_that_starts_later_does_not_open_it(tmp_path):
    port = free_port()
    with Reader(f"redis://{HOST}:{port}", requires_sign_in=True) as reader:
        assert "sign-in" in reader.get("/").forms
        assert not names_both_ways_out(reader.get("/").text)

        with ServerProcess.start(tmp_path, port=port):
            assert names_both_ways_out(reader.get("/").text)


def test_the_form_does_not_wait_for_a_server_that_hangs(monkeypatch):
    monkeypatch.setattr(sessions, "_PROBE_S", 0.01)
    with socket.create_server((HOST, 0)) as silent:
        url = f"redis://{HOST}:{silent.getsockname()[1]}"
        with Reader(url, requires_sign_in=True) as reader:
            assert "sign-in" in reader.get("/").forms

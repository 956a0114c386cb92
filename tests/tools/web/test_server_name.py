"""Every page, its title and its commands name the server and the database."""

import re
from html import unescape

import pytest
from redis import Redis

from tests.support.server_process import HOST
from tests.tools.web.jobs import bury
from tests.tools.web.reader import Reader


def names(page, place):
    title, body = re.search(r"(?s)<title>(.*?)</title>(.*)", page.html).groups()
    return place in title and place in body


@pytest.mark.usefixtures("redis")
@pytest.mark.parametrize(
    "path",
    ["", "cron", "sign-in", "nowhere", "queue?key=none", "ask?do=pause&key=q&group=g"],
)
def test_pages_dialogs_and_errors_name_the_database(server, path):
    with Redis(HOST, server.port, db=3) as other:
        bury(other, "q", "g", ["no"])
    with Reader(f"{server.url}/3") as reader:
        assert names(reader.get(f"/{path}"), f"{HOST}:{server.port}, database 3")


@pytest.mark.parametrize(
    ("url", "place"),
    [
        ("redis://ann@[::1]/2", "[::1]:6379, database 2"),
        (
            "redis://?host=queue.example&port=7000&db=4",
            "queue.example:7000, database 4",
        ),
        ("rediss://queue.example?ssl_password=hush", "queue.example:6379, database 0"),
        ("unix://ann@/run/q.sock?db=1", "/run/q.sock, database 1"),
    ],
)
def test_only_the_address_of_a_url_is_shown(url, place):
    with Reader(url) as reader:
        page = reader.get("/nowhere")  # This connects to nothing.

    assert names(page, place)
    assert not re.search("hush|ann@", page.html)


def test_an_unreachable_server_is_named(tmp_path):
    with Reader(f"unix://{tmp_path}/gone.sock?db=1") as reader:
        page = reader.get("/")

    assert page.status == 503
    assert names(page, f"{tmp_path}/gone.sock, database 1")


def test_a_page_for_another_host_name_does_not_tell(server, reader):
    page = reader.get("/", Host="other.example")

    assert page.status == 403
    assert str(server.port) not in page.html


@pytest.mark.slow
def test_commands_name_the_database_and_the_user_but_no_password(server, redis):
    redis.execute_command("ACL SETUSER ann reset on >hush ~* +@all")
    bury(redis, "elsewhere", "g", ["no"])
    with Reader(f"{server.url}/3") as reader, Redis(HOST, server.port, db=3) as other:
        reader.sign_in("ann", "hush")
        pages = [reader.get("/workers")]
        bury(other, "q", "g", ["no"])
        pages += map(reader.get, ("/queue?key=q", "/ask?do=redrive&key=q&group=g"))
        form = reader.get("/enqueue?key=q").forms["enqueue"]
        pages.append(reader.send(form, ("task", "t" * 20_000)))
    redis.execute_command("ACL DELUSER ann")

    own = (
        f"--url redis://ann@{HOST}:{server.port}/3",
        f"-h {HOST} -p {server.port} -n 3 --user ann --askpass",
    )
    for page in pages:
        lines = re.findall(r"(?:redis-cli|felixresp) [^<\n]*", unescape(page.html))
        # The others lead to database 0 on purpose.
        lines = [one for one in lines if not one.endswith(f":{server.port}")]
        assert lines, page.path
        assert all(any(part in line for part in own) for line in lines), lines
        assert "hush" not in page.html

"""What the transport stores and claims, without a worker."""

from __future__ import annotations

import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime
from select import select

import pytest
import redis
from kombu import Connection, Exchange, Queue
from kombu.exceptions import OperationalError

from felixresp.tasks import App
from felixresp.tools.display.task_calls import task_call
from tests.celery.running import SHORT_GRACE
from tests.storage.postgresql.proxy import Proxy
from tests.support.certificates import CAN_RELAX_RULES, Authority
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import WAIT_S, until

CELERY = Queue("celery", Exchange("celery"), "celery")


def connect(shop, url=None, **options):
    return shop.enter_context(Connection(url or shop.url, transport_options=options))


def consume(connection, queues=(CELERY,), prefetch=100, **options):
    """Return a function that polls once, and returns the messages so far."""
    messages = []
    consumer = connection.Consumer(list(queues), on_message=messages.append, **options)
    consumer.qos(prefetch_count=prefetch)
    consumer.consume()

    def poll():
        with suppress(TimeoutError):
            connection.drain_events(timeout=0.05)
        return messages

    return poll


def quick(shop, url=None, **options):
    """A connection that closes soon: it waits for its last poll."""
    return connect(shop, url, polling_interval=0.02, **options)


def first_arguments(messages):
    return [message.decode()[0][0] for message in messages]


def test_a_task_is_an_entry_of_a_queue_with_leases(shop):
    result = shop.send("add", 1, priority=3, countdown=3600)

    (entry,) = shop.client.execute_command("XSCHEDULE LIST celery")
    names = entry["fields"][::2]
    assert " ".join(names) == "task id args kwargs run_after priority message"
    assert entry["fields"][1:4:2] == ["add", result.id]
    expected = {
        "claims-follow": "connection",
        "follow-max-ms": str(7 * 24 * 3600 * 1000 + 1),
        "disconnect-grace-ms": "5000",
        "max-attempts": "5",
    }
    assert {name: str(shop.group()["settings"][name]) for name in expected} == expected


@pytest.mark.parametrize(
    ("args", "options", "shown"),
    [
        ((), {}, "t()"),
        (([1, 2],), {}, "t([1, 2])"),
        (
            ("it's", 'é, "b"'),
            {"kwargs": {"n": None}},
            't("it\'s", "é, \\"b\\"", n=None)',
        ),
        (("secret",), {"argsrepr": "(***)", "kwargsrepr": "hidden"}, "t(***, hidden)"),
    ],
)
def test_the_tools_show_a_task_as_a_call(shop, args, options, shown):
    shop.app.send_task("t", args, **options)

    ((_, fields),) = shop.client.xrange("celery")
    assert task_call((k.encode(), v.encode()) for k, v in fields.items()) == shown


def test_arguments_keep_the_escapes_that_scripts_search_for(shop):
    shop.app.send_task("t", ["José"], {"größe": 1})

    ((_, fields),) = shop.client.xrange("celery")
    assert (fields["args"], fields["kwargs"]) == (
        r'["Jos\u00e9"]',
        r'{"gr\u00f6\u00dfe": 1}',
    )


@pytest.mark.parametrize(
    ("eta", "due_ms"),
    [
        ("2100-01-01T01:00:00.000001+01:00", 4102444800001),
        ("2100-01-01T00:00:00", 4102444800000),
        ("9999-01-01T00:00:00+00:00", 10**13 - 1),
        (datetime(1970, 1, 2, tzinfo=UTC), None),
        ("soon", None),
    ],
)
def test_an_eta_waits_in_the_schedule(shop, eta, due_ms):
    shop.send("add", 1, eta=eta)

    scheduled = [job["until"] for job in shop.jobs("SCHEDULED")]
    assert (scheduled, shop.group()["lag"]) == (([due_ms], 0) if due_ms else ([], 1))


def test_ten_priorities_and_no_more_claims_than_free_slots(shop):
    for priority in (4, 9, 0, 7, 1, 8, 2, 6, 3, 5):
        shop.send("add", priority, priority=priority)
    poll = consume(quick(shop, priority_steps=[0, 9], ack_emulation=False), prefetch=7)

    for message in until(poll)[:1]:
        assert shop.group()["claimed"] == 7
        message.ack()
    until(lambda: len(poll()) == 8)

    assert first_arguments(poll()) == list(range(8))
    assert (shop.group()["claimed"], shop.group()["lag"]) == (7, 2)


def test_a_full_consumer_does_not_sleep_through_its_timeout(shop):
    shop.send("add", 1)
    connection = quick(shop)
    until(consume(connection, prefetch=1))
    began = time.monotonic()

    with pytest.raises(TimeoutError):
        connection.drain_events(timeout=WAIT_S)

    assert time.monotonic() - began < WAIT_S


def test_a_read_is_not_overdue_because_a_task_held_the_gil_before_it(shop, monkeypatch):
    connection = quick(shop)
    poll = consume(connection)
    send, sent_at = redis.Connection.send_packed_command, []

    def late(self, pieces, **options):
        if b"XREADGROUP" in pieces[0]:
            time.sleep(0.01)
            sent_at.append(time.monotonic())
        send(self, pieces, **options)

    monkeypatch.setattr(redis.Connection, "send_packed_command", late)
    poll()

    assert connection.default_channel._brpop_sent_at >= sent_at[-1]


def test_queues_take_turns_and_a_cancelled_one_is_left_alone(shop):
    for queue in "aabb":
        shop.send("add", queue, queue=queue)
    connection = quick(shop)
    poll = consume(connection, [Queue("a"), Queue("b")], prefetch=1)
    for count in range(4):
        until(lambda: poll()[count:])[0].ack()  # noqa: B023
    assert "".join(first_arguments(poll())) in ("abab", "baba")

    channel = connect(shop, polling_interval=20).default_channel
    channel.basic_consume("c", False, pytest.fail, "tag")
    with suppress(TimeoutError):
        channel.connection.drain_events(None, timeout=0.01)
    channel.basic_cancel("tag")
    shop.send("add", 1, queue="c")
    until(lambda: shop.group("c")["claimed"])
    channel.connection.drain_events(None, timeout=20)

    assert (shop.group("c")["claimed"], shop.group("c")["lag"]) == (0, 1)


def test_a_callback_that_raises_strands_no_other_task(shop):
    for _ in range(3):
        shop.send("add", 1)
    connection = quick(shop)
    consumer = connection.Consumer([CELERY], on_message=lambda _: 1 / 0)
    consumer.qos(prefetch_count=3)
    consumer.consume()

    with pytest.raises(ZeroDivisionError):
        connection.drain_events(timeout=WAIT_S)

    assert (shop.group()["claimed"], shop.group()["lag"]) == (1, 2)


def test_closing_gives_back_claims_without_an_attempt(shop):
    shop.send("add", 1)
    connection = quick(shop)
    until(consume(connection))

    connection.close()

    assert [job["attempts"] for job in shop.jobs("WAITING")] == [0]


def test_a_requeued_task_is_redelivered(shop):
    shop.send("add", 1)
    queue = CELERY(connect(shop))
    first = queue.get()

    first.requeue()

    flags = [one.delivery_info["redelivered"] for one in (first, queue.get())]
    assert flags == [False, True]


@pytest.mark.parametrize(
    ("own", "rule"),
    [
        ({}, "keep"),
        ({"follow-max-ms": 1000}, "keep"),
        ({"max-in-flight": 10}, "keep"),
        ({"max-dead-letters": 10}, "block"),
        ({"dead-letters-full": "keep"}, "keep"),
    ],
)
def test_old_dead_letters_are_discarded_by_default(shop, own, rule):
    consume(quick(shop, group_settings=own))

    assert shop.group()["settings"]["dead-letters-full"] == rule


@pytest.mark.parametrize("code", ["TRYAGAIN", "CLUSTERDOWN", "READONLY", "BUSY", "ERR"])
def test_a_transient_reply_is_an_error_that_workers_outlive(shop, code):
    connection = connect(shop)
    script = f"return redis.error_reply('{code} not now')"

    with pytest.raises(redis.ResponseError, match="not now") as raised:
        connection.default_channel.client.eval(script, 0)

    assert isinstance(raised.value, connection.connection_errors) == (code != "ERR")


def test_purge_spares_running_tasks_and_dead_letters(shop, monkeypatch):
    monkeypatch.setattr("felixresp.celery.streams._PAGE", 2)
    for countdown in (None, 3600):
        for _ in range(5):
            shop.send("add", 1, countdown=countdown)
    queue = CELERY(connect(shop))
    queue.get().reject()
    queue.get()
    assert queue.queue_declare(passive=True).message_count == 3

    assert shop.app.control.purge() == 8

    assert (shop.group()["claimed"], len(shop.dead_letters())) == (1, 1)
    assert shop.jobs("WAITING") == shop.jobs("SCHEDULED") == []


@pytest.mark.parametrize("key", ["celery", "celery\x06\x163"])
def test_a_list_in_the_way_is_named_and_left(shop, key):
    shop.client.lpush(key, "a task")
    advice = (
        "queue celery .* drain it with a worker on redis://, or use another database"
    )

    with pytest.raises(ValueError, match=advice):
        shop.send("add", 1)
    with pytest.raises(ValueError, match=advice):
        consume(connect(shop))

    assert shop.client.keys() == [key]


@pytest.mark.parametrize(
    "settings", [{}, {"follow-max-ms": 7_200_000}, {"max-in-flight": 10}]
)
def test_celery_and_the_task_api_refuse_each_others_queues(shop, server, settings):
    shop.app.conf.broker_transport_options = {"group_settings": settings}
    app = App(server.url)
    shop.callback(app.close)

    def nothing() -> None: ...

    app.task(queue="celery", name="b")(nothing)
    app.task(queue="mail", name="a")(nothing).enqueue()
    shop.send("add", 1)

    with pytest.raises(ValueError, match=r"mail is a queue of felixresp\.tasks"):
        shop.send("add", 1, queue="mail")
    with pytest.raises(redis.ResponseError, match="celery is a Celery queue"):
        app.set_up("celery")


def test_workers_store_group_settings_and_producers_leave_them(shop):
    shop.send("add", 1)
    consume(quick(shop, group_settings={"rate": "100 1000", "max_attempts": 9}))

    connect(shop).Producer().publish("job", routing_key="celery", declare=[CELERY])

    settings = shop.group()["settings"]
    assert (settings["rate"], str(settings["max-attempts"])) == ("100 1000", "9")


def test_group_settings_take_booleans_and_whole_floats(shop):
    own = {"poison_isolation": False, "max_attempts": 9.0}
    consume(quick(shop, group_settings=own))

    settings = shop.group()["settings"]
    assert (settings["poison-isolation"], str(settings["max-attempts"])) == ("no", "9")


@pytest.mark.parametrize("settings", [{"rat": "1 1"}, {"rate": "fast"}, "rate 1 1"])
def test_bad_group_settings_change_nothing(shop, settings):
    app = shop.variant(broker_transport_options={"group_settings": settings})

    with pytest.raises((ValueError, TypeError), match="group_settings"):
        app.send_task("add")

    assert shop.client.keys() == []


def test_a_deleted_queue_comes_back_for_producer_and_worker(shop):
    poll = consume(quick(shop))
    shop.send("add", 1)
    until(poll)

    shop.client.delete("celery")
    poll()[0].ack()
    until(lambda: poll() and shop.client.exists("celery"))
    shop.client.delete("celery")
    shop.send("add", 2)

    assert first_arguments(until(lambda: poll()[1:])) == [2]


@pytest.mark.parametrize("message", [None, "{", "[]", '{"properties": {}}'])
def test_a_foreign_entry_is_a_dead_letter(shop, message):
    poll = consume(quick(shop))
    shop.client.xadd("celery", {"message": message} if message else {"task": "add"})
    shop.send("add", 1)

    assert first_arguments(until(poll)) == [1]
    assert shop.dead_letters()[0]["reason"].startswith("not a message of Celery")


def test_replies_expire_and_fanout_has_no_stream(shop):
    connection = quick(shop)
    fanout = Queue("events", Exchange("events", "fanout"))
    replies = Queue("replies", Exchange("replies"), auto_delete=True, expires=600)
    poll = consume(connection, [fanout, replies], no_ack=True)
    assert 0 < shop.client.ttl("replies") <= 600
    shop.client.expire("replies", 60)

    connection.Producer().publish("late", routing_key="gone")
    connection.Producer().publish("reply", routing_key="replies")
    until(poll)

    assert shop.streams() == {"replies", "gone"}
    assert shop.client.ttl("replies") > 60 < shop.client.ttl("gone")
    assert shop.group("replies")["backlog"] == 0
    assert Queue("gone")(connection).get(no_ack=True).decode() == "late"
    assert shop.group("gone")["backlog"] == 0


def test_a_key_prefix_applies_to_streams(shop):
    options = {"global_keyprefix": "shop:"}
    shop.variant(broker_transport_options=options).send_task("add", [1])

    until(consume(quick(shop, **options)))[0].ack()

    assert all(key.startswith("shop:") for key in shop.client.scan_iter())
    assert shop.group("shop:celery")["backlog"] == 0


def test_more_threads_than_connections_acknowledge(shop):
    for _ in range(30):
        shop.send("add", 1)
    poll = consume(quick(shop, max_connections=2))
    until(lambda: len(poll()) == 30)
    together = threading.Barrier(30, timeout=30)

    with ThreadPoolExecutor(30) as pool:
        list(pool.map(lambda message: (together.wait(), message.ack()), poll()))

    assert shop.group()["backlog"] == 0


def test_a_producer_connects_anew_after_a_close_or_a_fork(shop, monkeypatch):
    connection = connect(shop)

    def senders():
        connection.Producer().publish("job", "celery", retry=False)
        return [one["id"] for one in shop.client.client_list() if one["cmd"] == "xadd"]

    shop.client.client_kill_filter(_id=senders()[-1])
    closed = connection.default_channel.streams._connection._sock
    assert select([closed], [], [], WAIT_S)[0]
    before = senders()
    monkeypatch.setattr("os.getpid", lambda: 1)

    assert senders()[-1] not in before


def cut_once(shop, server, pattern):
    """The URL of a proxy that loses the first bytes that match, and the proxy."""

    def breaks(data, _from_server):
        return not proxy.broken and re.search(pattern, data) is not None

    proxy = shop.enter_context(Proxy(server.port, breaks))
    return f"felixresp://{HOST}:{proxy.port}", proxy


def test_a_publish_whose_reply_was_lost_adds_one_task(shop, server):
    url, proxy = cut_once(shop, server, rb"^\$\d+\r\n\d{13}-\d+\r\n$")

    shop.variant(broker_url=url).send_task("add", [1], task_id="same")
    assert (proxy.broken, shop.client.xlen("celery")) == (1, 1)

    connection = connect(shop)
    message = CELERY(connection).get()
    connection.Producer().publish("again", "celery", **message.properties)
    assert shop.client.xlen("celery") == 2


def test_a_task_whose_delivery_was_lost_returns_to_the_same_channel(shop, server):
    shop.send("add", 1)
    url, _ = cut_once(shop, server, rb"argsrepr")
    poll = consume(quick(shop, url, group_settings=SHORT_GRACE))

    with pytest.raises(redis.ConnectionError):
        until(poll)

    assert until(poll)[0].delivery_info["redelivered"]


@pytest.mark.slow(everywhere=True)
def test_a_lost_ack_is_sent_again(shop, server):
    shop.send("add", 1)
    url, _ = cut_once(shop, server, rb"XACK")
    poll = consume(quick(shop, url), prefetch=1)

    with pytest.raises(redis.ConnectionError):
        until(poll)[0].ack()

    until(lambda: poll() and shop.group()["backlog"] == 0)
    assert len(poll()) == 1


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("scheme", ["felixresp", "felixresps"])
def test_tls_options_are_completed_for_both_schemes(shop, tmp_path, scheme):
    authority, port = Authority(tmp_path, is_strict=not CAN_RELAX_RULES), free_port()
    flags = *authority.flags(authority.issue("server")), f"--tls-port={port}"
    flags += ("--tls-auth-clients=no",)
    shop.enter_context(ServerProcess.start(tmp_path / "tls", *flags))
    url = f"{scheme}://{HOST}:{port}?ssl_ca_certs={authority.file}"
    refused = {url.replace(HOST, "localhost"): "Hostname mismatch"}
    if CAN_RELAX_RULES:
        refused[f"{url}&ssl_include_verify_flags=VERIFY_X509_STRICT"] = "key usage"

    connection = connect(shop, url)
    assert connection.default_channel.client.ping()
    assert shop.enter_context(connection.clone()).default_channel.client.ping()
    for bad, why in refused.items():
        with pytest.raises(OperationalError, match=why):
            connect(shop, bad).ensure_connection(max_retries=0)


@pytest.mark.slow
def test_tls_verifies_the_server_and_a_password_is_sent(shop, tmp_path):
    authority, port = Authority(tmp_path, is_strict=not CAN_RELAX_RULES), free_port()
    flags = *authority.flags(authority.issue("server")), f"--tls-port={port}"
    flags += "--tls-auth-clients=no", "--requirepass=se/cret"
    shop.enter_context(ServerProcess.start(tmp_path / "tls", *flags))
    url, trust = (
        f"felixresps://:se%2Fcret@{HOST}:{port}/3",
        f"ssl_ca_certs={authority.file}",
    )

    for bad, why in (
        (url, "certificate verify failed"),
        (f"{url}?ssl_ca_certs={Authority(tmp_path, 'other').file}", "verify failed"),
        (f"{url}?{trust}".replace(HOST, "localhost"), "Hostname mismatch"),
        (f"{url}?{trust}".replace("se%2F", ""), "invalid username-password"),
    ):
        with pytest.raises(OperationalError, match=why):
            connect(shop, bad).ensure_connection(max_retries=0)
    shop.variant(broker_url=f"{url}?ssl_cert_reqs=none").send_task("note", [1])
    use_ssl = {"ssl_ca_certs": str(authority.file)}
    shop.variant(broker_url=url, broker_use_ssl=use_ssl).send_task("note", [2])

    shop.worker("--without-mingle", broker_url=f"{url}?{trust}")
    until(lambda: shop.starts() == ["1", "2"])
    assert shop.variant(broker_url=f"{url}?{trust}").control.ping(
        limit=1, timeout=WAIT_S
    )

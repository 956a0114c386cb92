"""A queue's name that is another program's list, which is empty just now."""

import socket

import pytest
from redis.exceptions import ResponseError

from felixresp.client.reply_maps import named
from tests.support.waiting import until


@pytest.fixture(params=["worker", "producer", "set_up"])
def create(request, fleet, app):
    return {
        "worker": fleet.start,
        "producer": app.task(queue="mail")(lambda: None).enqueue,
        "set_up": lambda: app.set_up("mail"),
    }[request.param]


def bind(client, key, queue):
    client.sadd(key, f"route\x06\x16\x06\x16{queue}")


@pytest.mark.parametrize(
    ("key", "queue"),
    [
        ("_kombu.binding.mail", "mail"),
        ("_kombu.binding.shop", "mail"),
        ("ma_kombu.binding.shop", "il"),  # With a global_keyprefix.
    ],
)
def test_a_celery_queue_keeps_its_name(create, client, key, queue):
    client.mset({f"filler:{number}": 1 for number in range(2500)})
    bind(client, key, queue)

    with pytest.raises(ResponseError, match=f"mail is a Celery queue.*queue=.*{key}"):
        create()

    assert client.dbsize() == 2501


def test_a_list_that_a_client_waits_on_keeps_its_name(create, client, server):
    with socket.create_connection(("127.0.0.1", server.port)) as waiting:
        waiting.sendall(b"BRPOP other mail 0\r\n")
        until(lambda: client.info("clients")["blocked_clients"])
        with pytest.raises(ResponseError, match="a client waits on mail as a list"):
            create()
    until(lambda: not client.info("clients")["blocked_clients"])

    create()

    assert client.type("mail") == "stream"


def test_other_celery_queues_and_a_queue_that_is_ours_are_no_obstacle(create, client):
    bind(client, "_kombu.binding.mail", "another")
    create()
    bind(client, "_kombu.binding.mail", "mail")

    create()

    assert client.type("mail") == "stream"


def test_partitions_do_not_take_the_name(fleet, client):
    bind(client, "_kombu.binding.mail", "mail")

    fleet.start("report", partitions=2)
    fleet.wait()

    assert not client.exists("mail")


def test_a_celery_queue_with_a_job_is_recognized_before_it_empties(fleet, client):
    bind(client, "_kombu.binding.mail", "mail")
    client.lpush("mail", "a job that Celery is about to take")

    with pytest.raises(ResponseError, match="mail is a Celery queue"):
        fleet.start()

    assert client.dbsize() == 2


def test_a_reader_of_the_stream_is_no_obstacle(fleet, client, server):
    client.xadd("mail", {"task": "send"})
    with socket.create_connection(("127.0.0.1", server.port)) as waiting:
        waiting.sendall(b"XREAD BLOCK 0 STREAMS mail $\r\n")
        until(lambda: client.info("clients")["blocked_clients"])

        fleet.start()

    assert fleet.setting("durable-claims") == "yes"


def test_a_new_queue_costs_one_search(create, client):
    client.config_resetstat()

    create()

    assert client.info("commandstats")["cmdstat_scan"]["calls"] == 1


def test_a_running_worker_leaves_a_name_that_celery_has_got_meanwhile(fleet, client):
    fleet.start()
    client.flushall()
    bind(client, "_kombu.binding.mail", "mail")

    fleet.wait()

    assert not client.exists("mail")


def test_a_changed_task_queue_does_not_pass_for_celerys(app, client):
    app.configure_queue("mail", claims_follow="connection")
    app.set_up("mail")
    client.execute_command("XGROUP CONFIG SET mail workers max-attempts 5")

    app.set_up("mail")

    reply = client.execute_command("XGROUP CONFIG GET mail workers max-attempts")
    assert named(reply) == {"max-attempts": "0"}

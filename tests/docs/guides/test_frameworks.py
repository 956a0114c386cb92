"""The commands and PHP settings of frameworks.md. frameworks.py runs its programs."""

from __future__ import annotations

import subprocess

import pytest
import redis

from tests.docs.guides.frameworks import GUIDE, exported, start_server
from tests.support.needs import needs
from tests.support.server_process import HOST, environment
from tests.support.waiting import WAIT_S

SYMFONY = r"""
require 'Symfony/Component/Messenger/Bridge/Redis/autoload.php';
$queue = Symfony\Component\Messenger\Bridge\Redis\Transport\Connection::fromDsn(
    getenv('MESSENGER_TRANSPORT_DSN'), ['delete_after_ack' => true]
);
$queue->add('Ann', []);
$queue->get();
"""
LARAVEL = r"""
require 'Illuminate/autoload.php';
$app = new Illuminate\Foundation\Application();
$server = ['host' => getenv('HOST'), 'port' => getenv('PORT'), 'password' => 'SECRET'];
$app->instance('config', new Illuminate\Config\Repository([
    'database' => ['redis' => ['client' => 'phpredis', 'default' => $server]],
    'queue' => ['default' => 'redis', 'connections' => [EXAMPLE]],
]));
$app->register(Illuminate\Redis\RedisServiceProvider::class);
$app->register(Illuminate\Queue\QueueServiceProvider::class);
Illuminate\Support\Carbon::setTestNow('@1000');
$app['queue']->push('Greet');
$app['queue']->pop();
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with start_server(tmp_path_factory.mktemp("guide"), "When memory is full") as one:
        yield one


@pytest.fixture
def client(server):
    url = exported(server)["REDIS_URL"]
    with redis.Redis.from_url(url, decode_responses=True) as connected:
        connected.flushall()
        yield connected


def run_php(code, variables):
    env = environment() | variables
    subprocess.run(["php", "-r", code], env=env, check=True, timeout=WAIT_S)


def test_the_server_has_a_memory_limit(client):
    settings = client.config_get("maxmemory*")

    assert settings["maxmemory"] == str(1 << 30)
    assert settings["maxmemory-expire-results"] == "yes"


def test_the_queues_include_a_frameworks_list(server, client, shell):
    client.lpush("celery", "job")
    shell.exported = exported(server)

    assert "celery" in shell.run(*GUIDE.blocks("sh", "Watch the queues"))


@needs("Symfony Messenger")
def test_symfonys_dsn_names_the_stream_the_group_and_the_worker(server, client):
    run_php(SYMFONY, exported(server, "Symfony Messenger"))

    (consumer,) = client.xinfo_consumers("messages", "symfony")
    assert consumer["name"] == "worker-1"
    assert client.xpending("messages", "symfony")["pending"] == 1


@needs("Laravel")
def test_laravel_keeps_a_dead_workers_job_until_retry_after(server, client):
    code = LARAVEL.replace("EXAMPLE", *GUIDE.blocks("php", "Laravel"))

    run_php(code, {"HOST": HOST, "PORT": str(server.port)})

    ((_, due),) = client.zrange("queues:default:reserved", 0, -1, withscores=True)
    assert due == 1000 + 600

"""``--preload``: what the forks share, and a preloading process that dies or hangs."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys

import pytest

from felixresp.system import orphans
from felixresp.tasks.worker import Options, run
from tests.support.children import children, has_ended
from tests.support.postgresql import new_database
from tests.support.server_process import HOST
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker import sample
from tests.tasks.worker.conftest import SAMPLE, dead_letters

slow = pytest.mark.slow
SHOP = """
import os, socket, threading, time
from tests.tasks.worker.sample import _began, app
_began("imported")
"""
POOLS = """
import multiprocessing
from concurrent.futures import ProcessPoolExecutor
from tests.support.children import children
"""


@pytest.fixture
def preload(start, tmp_path):
    """Starts a worker of the sample, whose import also runs this code."""

    def preload(code="", *words, **options):
        (tmp_path / "shop.py").write_text(SHOP + code)
        return start("--preload", "--queues=default", *words, app="shop", **options)

    return preload


@pytest.fixture
def listener():
    with socket.create_server((HOST, 0)) as listener:
        listener.settimeout(WAIT_S)
        yield listener


def call(name, *args):
    return sample.app.server.call("XADD", "default", "*", "task", name, *args)


@pytest.mark.slow(everywhere=True)
def test_the_app_is_imported_once_and_each_fork_runs_the_hooks(preload):
    worker = preload("print('loading')", "--processes=2", "--max-jobs=1")

    pids = {sample.pid.enqueue().result(WAIT_S) for _ in range(4)}

    (preloader,) = worker.pids("imported")
    assert len(pids) == 4
    assert pids <= set(worker.pids("opened")) - {preloader}
    assert worker.stop() == 0
    assert has_ended(preloader)
    assert worker.log.count("loading") == 1
    assert "WARNING" not in worker.log


@slow
def test_forks_outlive_the_preloading_process(preload, client, tmp_path):
    worker = preload()
    running = sample.wait_for.enqueue("end")
    (first,) = worker.pids("end.began")
    (preloader,) = worker.pids("imported")

    os.kill(preloader, signal.SIGKILL)
    sample.hang_in_sleep.enqueue()
    (letter,) = dead_letters(client, 1)
    (tmp_path / "end").touch()

    assert letter["reason"].startswith("TaskTimeout")
    assert running.result(WAIT_S) == 1
    assert worker.pids("end.began") == [first]
    assert len(worker.pids("imported")) == 2
    assert "the preloading process was killed by signal 9" in worker.log
    sample.crash_beside.enqueue([])
    assert "exited with status 7" in dead_letters(client, 2)[1]["reason"]
    family = children(worker.process.pid)
    worker.process.kill()
    until(lambda: all(map(has_ended, family)))


@slow
def test_a_preloading_process_that_hangs_does_not_hold_up_a_stop(preload):
    worker = preload("", "--max-jobs=1")
    until(lambda: "has started" in worker.log)
    os.kill(worker.pids("imported")[0], signal.SIGSTOP)
    assert sample.add.enqueue(1, 2).result(WAIT_S) == 3

    assert worker.stop() == 0
    assert has_ended(worker.pids("imported")[0])


@slow
def test_a_preloading_process_that_hangs_is_replaced(preload):
    before = "import felixresp.tasks.worker.pool.preload as p; p._FORK_S = 1"
    worker = preload("", "--max-jobs=1", before=before)
    until(lambda: "has started" in worker.log)
    os.kill(worker.pids("imported")[0], signal.SIGSTOP)

    assert [sample.add.enqueue(1, n).result(WAIT_S) for n in (1, 2)] == [2, 3]

    assert "has not answered for 1 s: importing the application again" in worker.log


@slow
def test_a_stop_interrupts_the_import(preload):
    worker = preload("time.sleep(1000)")
    (preloader,) = worker.pids("imported")

    assert worker.stop() == 0
    assert has_ended(preloader)


@slow
@pytest.mark.parametrize("family", ["AF_INET", "AF_UNIX"])
def test_a_connection_that_the_import_leaves_is_refused(preload, tmp_path, family):
    address = (HOST, 0) if family == "AF_INET" else f"\0{os.urandom(8).hex()}"
    with socket.socket(getattr(socket, family)) as listener:
        listener.bind(address)
        listener.listen()
        peer = listener.getsockname()
        worker = preload(f"db = socket.socket(socket.{family}); db.connect({peer!r})")

        assert worker.process.wait(WAIT_S) == 1

    name = f"{HOST}:{peer[1]}" if family == "AF_INET" else f"@{address[1:]}"
    assert f"has left a connection to {name} open" in worker.log
    assert "on_start" in worker.log
    assert not (tmp_path / "opened").exists()


@slow
@pytest.mark.parametrize("kind", ["ProcessPoolExecutor", "multiprocessing.Pool"])
def test_a_process_pool_that_the_import_leaves_open_is_refused(preload, kind):
    worker = preload(f"{POOLS}pool = {kind}(1)")

    assert worker.process.wait(WAIT_S) == 1
    assert f"has created a {kind}," in worker.log


@slow
def test_a_pool_of_threads_is_not_taken_for_one_of_processes(preload):
    preload("import multiprocessing.pool; pool = multiprocessing.pool.ThreadPool(1)")

    assert sample.add.enqueue(1, 2).result(WAIT_S) == 3


@slow
@pytest.mark.parametrize("method", ["forkserver", "spawn"])
def test_each_fork_can_use_pools_after_the_import_has(preload, tmp_path, method):
    code = f"""{POOLS}
multiprocessing.set_start_method({method!r})
def use_pools():
    with ProcessPoolExecutor(1) as executor, multiprocessing.Pool(1) as pool:
        assert executor.submit(abs, -1).result() == pool.apply(abs, [-1]) == 1
    with multiprocessing.Manager() as manager:
        assert manager.list([1]).pop() == 1
    print(multiprocessing.util.get_temp_dir(), file=open("folders", "a"), flush=True)
    print(*children(os.getpid()), file=open("helpers", "a"), flush=True)
    _began("used")
    return executor, pool
closed_pools = use_pools()
@app.task(name="use_pools")
def use_pools_again() -> None:
    use_pools()
"""
    worker = preload(code, "--processes=1", "--max-jobs=1")

    for _ in range(2):
        call("use_pools")

    until(lambda: len(set(worker.pids("used"))) == 3)
    assert worker.stop() == 0
    until(lambda: all(map(has_ended, worker.pids("helpers"))))
    assert not any(map(os.path.exists, (tmp_path / "folders").read_text().split()))
    assert "Traceback" not in worker.log
    assert "leaked" not in worker.log


@slow
def test_the_imports_processes_outlive_each_fork_but_not_the_worker(preload):
    code = f"""{POOLS}
manager = multiprocessing.Manager()
jobs = manager.list()
daemon = multiprocessing.Process(target=time.sleep, args=[1000], daemon=True)
daemon.start()
print(daemon.pid, manager._process.pid, file=open("helpers", "a"), flush=True)
@app.task(name="count")
def count() -> None:
    jobs.append(1)
    print(len(jobs), file=open("counts", "a"), flush=True)
"""
    worker = preload(code, "--processes=1", "--concurrency=1", "--max-jobs=1")

    for _ in range(3):
        call("count")

    until(lambda: worker.pids("counts") == [1, 2, 3])
    assert not any(map(has_ended, worker.pids("helpers")))
    assert worker.stop() == 0
    until(lambda: all(map(has_ended, worker.pids("helpers"))))
    assert "Traceback" not in worker.log


@slow
def test_a_thread_that_the_import_leaves_is_named(preload):
    thread = "threading.Thread(target=time.sleep, args=[1000], name='mailer').start()"
    worker = preload(thread)

    assert sample.add.enqueue(1, 2).result(WAIT_S) == 3
    assert worker.stop() == 0
    assert worker.log.count("the import has left the thread 'mailer'") == 1


@slow
def test_what_forks_can_share_is_not_mentioned(preload, server):
    code = f"""
import asyncio, concurrent.futures, ctypes, logging.handlers
with concurrent.futures.ProcessPoolExecutor(1) as closed_pool:
    pass
socket.setdefaulttimeout(60)
syslog = logging.handlers.SysLogHandler(("{HOST}", {server.port}))
syslog.socket.connect(("{HOST}", {server.port}))
loop = asyncio.new_event_loop()
listener = socket.create_server(("{HOST}", 0))
libc = ctypes.CDLL(None)
libc.pthread_create(ctypes.byref(ctypes.c_ulong()), None, libc.pause, None)
cycle = [socket.create_connection(("{HOST}", {server.port}))]
cycle.append(cycle)
del cycle
app.url = {server.url!r}
app.set_up("default")
"""
    worker = preload(code)

    assert sample.add.enqueue(1, 2).result(WAIT_S) == 3
    assert "the import has left" not in worker.log


@slow
def test_each_fork_gets_its_own_pool_from_django(preload, postgres):
    code = """
import django.conf, django.db, psycopg.conninfo
words = psycopg.conninfo.conninfo_to_dict({url!r})
database = {{"ENGINE": "django.db.backends.postgresql", "NAME": words.pop("dbname")}}
database["OPTIONS"] = words | {{"pool": {{"min_size": 1}}}}
django.conf.settings.configure(DATABASES={{"default": database}})
@app.task(name="query")
def query() -> None:
    with django.db.connection.cursor() as cursor:
        cursor.execute("SELECT pg_backend_pid()")
        print(*cursor.fetchone(), file=open("backends", "a"), flush=True)
query()
"""
    with new_database(postgres) as url:
        worker = preload(code.format(url=url), "--max-jobs=1")

        for _ in range(2):
            call("query")

        until(lambda: len(set(worker.pids("backends"))) == 3)
        assert worker.stop() == 0
    assert "the import has left" not in worker.log


@slow
def test_standard_error_may_be_a_connection(listener):
    check = """
import os
from felixresp.tasks.worker.child.fork_safety.connections import Connections
connections = Connections()
os.dup(2)
connections.refuse()
"""
    with socket.create_connection(listener.getsockname()) as journal:
        command = [sys.executable, "-c", check]
        assert subprocess.call(command, stderr=journal, timeout=WAIT_S) == 0


@slow
def test_forks_share_no_connection_that_a_thread_opens_later(preload, listener):
    code = f"""
links = []
def export():
    while not os.path.exists("opened"):
        time.sleep(0.01)
    links.append(socket.create_connection({listener.getsockname()!r}))
    _began("connected")
threading.Thread(target=export).start()
@app.task(name="read", timeout=60)
def read() -> None:
    if links[0].recv(1) == b"":
        _began("closed-in-fork")
"""
    worker = preload(code)
    worker.pids("connected")
    with listener.accept()[0] as link:
        link.sendall(b"a reply for the exporter")

        call("read")

        assert worker.pids("closed-in-fork")


@slow
def test_shared_pages_count_once(preload):
    """Six processes of over 200 MiB each, within 80% of 600 MiB."""
    limit = "import felixresp.tasks.worker.pool.memory as m\n"
    limit += "m.usable_bytes = lambda: 600 << 20"
    code = """
model = b"x" * (200 << 20)
@app.task(name="meet", timeout=60)
def meet() -> None:
    _began("met")
    time.sleep(1000)
"""
    worker = preload(code, before=limit)

    for _ in range(4):
        call("meet")

    until(lambda: len(worker.pids("met")) == 4)


@slow
def test_private_pages_limit_the_forks(preload):
    limit = "import felixresp.tasks.worker.pool.memory as m\n"
    limit += "m.usable_bytes = lambda: 600 << 20"
    code = """
kept = []
app.on_start(lambda: kept.append(b"x" * (200 << 20)))
app.task(name="hold", timeout=60)(lambda: time.sleep(1000))
"""
    worker = preload(code, before=limit)

    for _ in range(2):
        call("hold")

    until(lambda: "memory allows no more than 1 isolated processes" in worker.log)


@slow
@pytest.mark.parametrize("flags", [[], ["--preload"]], ids=["spawned", "preloaded"])
def test_a_mapped_file_limits_no_processes(start, tmp_path, flags):
    """Four processes map the same 300 MiB, within 80% of 700 MiB."""
    limit = "import felixresp.tasks.worker.pool.memory as m\n"
    limit += "m.usable_bytes = lambda: 700 << 20"
    code = """
import mmap
@app.on_start
def read_model():
    global model
    with open("model", "rb") as file:
        model = mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ)
    sum(model[:: mmap.PAGESIZE])
app.task(name="meet", timeout=60)(lambda: (_began("met"), time.sleep(1000)))
"""
    (tmp_path / "shop.py").write_text(SHOP + code)
    with (tmp_path / "model").open("wb") as model:
        model.truncate(300 << 20)
    worker = start("--queues=default", *flags, app="shop", before=limit)

    for _ in range(3):
        call("meet")

    until(lambda: len(worker.pids("met")) == 3)


def test_other_systems_refuse_the_flag(monkeypatch):
    monkeypatch.setattr(orphans, "IS_LINUX", False)

    with pytest.raises(SystemExit, match="--preload needs Linux"):
        run(Options(SAMPLE, preload=True))

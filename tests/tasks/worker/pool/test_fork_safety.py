"""A fork of ``--preload`` has the files, seeds and databases of its own import."""

from __future__ import annotations

import gzip
import os
import re
import signal
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.children import has_ended
from tests.support.postgresql import new_database
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker import sample

slow = pytest.mark.slow
SHOP = """
import atexit, fcntl, gzip, os, signal, sqlite3, tempfile, weakref
from tests.tasks.worker.sample import _began, app
_began("imported")
{code}
@app.task(name="evaluate", max_attempts=1)
def evaluate(expression: str) -> object:
    return eval(expression)
"""
ENGINE = """
import sqlalchemy as sa
engine = sa.create_engine({})
def ask(sql):
    with engine.begin() as db:
        result = db.exec_driver_sql(sql)
        return result.scalar() if result.returns_rows else None
"""


@pytest.fixture
def preload(start, tmp_path):
    """Starts a worker with this code at import. Each job gets a new fork."""

    def preload(code, **options):
        (tmp_path / "shop.py").write_text(SHOP.format(code=code))
        flags = "--preload", "--queues=default", "--max-jobs=1", "--concurrency=1"
        return start(*flags, app="shop", **options)

    return preload


def in_a_fork(expression):
    def evaluate(expression: str) -> object: ...

    app = type(sample.app)(sample.app.url)
    with closing(app):
        return app.task(name="evaluate")(evaluate).enqueue(expression).result(WAIT_S)


def has_closed_forks(worker, count):
    return all(map(has_ended, worker.pids("opened")[:count]))


@slow(everywhere=True)
def test_a_fork_writes_its_buffers_when_it_exits(preload, tmp_path):
    code = """
class Audit: ...
audit = Audit()
audit.itself, audit.text, audit.binary = audit, open("text", "a"), open("binary", "ab")
atexit.register(print, "atexit", file=audit.text)
weakref.finalize(audit, print, "finalizer", file=audit.text)
@app.on_start
def open_more():
    audit.late, audit.packed = open("late", "a"), gzip.open(f"{os.getpid()}.gz", "wt")
    if len(open("opened").readlines()) == 3:
        signal.pause()  # The stop will find the last fork in its start hook.
def write():
    for file in audit.text, audit.late, audit.packed:
        print("job", file=file)
    audit.binary.write(b"job\\n")
    return os.getpid()
"""
    worker = preload(code)

    pids = [in_a_fork("write()") for _ in range(2)]
    until(lambda: len(worker.pids("opened")) == 3)
    assert worker.stop() == 0

    lines = sorted((tmp_path / "text").read_text().split())
    assert lines == ["atexit"] * 2 + ["finalizer"] * 2 + ["job"] * 2
    assert (tmp_path / "binary").read_text() == "job\n" * 2
    assert (tmp_path / "late").read_text() == "job\n" * 2
    for pid in pids:
        assert gzip.decompress((tmp_path / f"{pid}.gz").read_bytes()) == b"job\n"
    assert "WARNING" not in worker.log


@slow
def test_the_imports_own_output_is_written_once(preload, tmp_path):
    code = """
import logging.handlers
table, packed = open("table", "w"), gzip.open("packed.gz", "at")
print("header", file=table)
audit = logging.getLogger("audit")
audit.propagate = False
target = logging.StreamHandler(packed)
audit.addHandler(logging.handlers.MemoryHandler(9, target=target))
"""
    worker = preload(code)

    for count in 1, 2:
        in_a_fork('print("row", file=table), audit.warning("job")')
        until(lambda: has_closed_forks(worker, count))  # noqa: B023
    assert worker.stop() == 0

    assert (tmp_path / "table").read_text().split() == ["header", "row", "row"]
    assert gzip.decompress((tmp_path / "packed.gz").read_bytes()) == b"job\n" * 2


@slow
def test_a_process_that_is_no_fork_writes_its_buffers_too(start, tmp_path):
    """The job lasts until the thread that checks timeouts has seen it."""
    code = """
from felixresp.tasks.worker.child.timeouts import Watchdog
import threading
audit, seen, note_cancel = open("audit", "a"), threading.Event(), Watchdog._note_cancel
def write():
    Watchdog._note_cancel = lambda *_: seen.set()
    print(seen.wait(60), file=audit)
    Watchdog._note_cancel = note_cancel
"""
    (tmp_path / "shop.py").write_text(SHOP.format(code=code))
    worker = start("--queues=default", app="shop")

    in_a_fork("write()")

    assert worker.stop() == 0
    assert (tmp_path / "audit").read_text() == "True\n"


TEMPORARY = """
class Stub(tempfile.TemporaryDirectory):
    def __init__(self): ...
stub = Stub()
folders = [tempfile.TemporaryDirectory(dir=".", prefix="scratch") for _ in range(3)]
atexit.register(folders[1].cleanup)
app.on_stop(lambda: folders[2].cleanup())
file = tempfile.NamedTemporaryFile("w", dir=".", prefix="scratch")
atexit.register(file.close)
kept = tempfile.NamedTemporaryFile("w", dir=".", prefix="kept", delete=False)
"""


@slow(everywhere=True)
def test_temporary_files_are_deleted_after_the_last_fork(preload, tmp_path):
    worker = preload(TEMPORARY)
    in_a_fork("1")
    until(lambda: has_closed_forks(worker, 1))
    assert len(list(tmp_path.glob("scratch*"))) == 4

    assert worker.stop() == 0

    assert list(tmp_path.glob("scratch*")) == []
    assert len(list(tmp_path.glob("kept*"))) == 1
    assert "Traceback" not in worker.log


@slow
def test_temporary_files_are_deleted_if_a_stop_meets_a_fork_request(preload, tmp_path):
    """The preloading process answers the request only after the stop has begun."""
    before = """
import os, signal, felixresp.tasks.worker.pool.preload as p
p._EXIT_S, close = 1000, p.Preloader.close
def close_and_wake(self):
    close(self)
    if self.pid:
        os.kill(self.pid, signal.SIGCONT)
p.Preloader.close = close_and_wake
"""
    worker = preload(TEMPORARY, before=before)
    until(lambda: "has started" in worker.log)
    os.kill(worker.pids("imported")[0], signal.SIGSTOP)
    in_a_fork("1")

    assert worker.stop() == 0

    assert list(tmp_path.glob("scratch*")) == []


@slow
def test_a_preloading_process_that_is_replaced_deletes_nothing(preload, tmp_path):
    """It misses one request, and then finds its socket closed."""
    before = """
import os, signal, felixresp.tasks.worker.pool.preload as p
p._FORK_S, end = 1, p.Preloader._end
async def wake_and_end(self):
    p._FORK_S = 1000  # The next preloading process may be slow on a busy machine.
    os.kill(self.pid, signal.SIGCONT)
    return await end(self)
p.Preloader._end = wake_and_end
"""
    worker = preload(TEMPORARY, before=before)
    until(lambda: "has started" in worker.log)
    os.kill(worker.pids("imported")[0], signal.SIGSTOP)

    assert [in_a_fork("1") for _ in range(2)] == [1, 1]

    assert len(worker.pids("imported")) == 2
    assert len(list(tmp_path.glob("scratch*"))) == 8


@slow
def test_each_fork_reads_from_where_the_import_has_stopped(preload, tmp_path):
    (tmp_path / "records").write_text("0123456789")
    code = """
files = [open("records", mode, buffering=0) for mode in ("rb", "a+b")]
os.unlink("records")
for file in files:
    file.seek(3)
"""
    worker = preload(code)

    for _ in range(2):
        assert in_a_fork("[file.read(2).decode() for file in files]") == ["34", "34"]
    assert "WARNING" not in worker.log


@slow
def test_a_file_that_is_written_or_locked_stays_shared(preload, tmp_path):
    (tmp_path / "lock").touch()
    code = """
written, only_written = open("written", "w+b", buffering=0), open("other", "w")
locked = open("lock")
fcntl.flock(locked, fcntl.LOCK_EX)
"""
    worker = preload(code)

    in_a_fork("written.write(b'a'), fcntl.flock(locked, fcntl.LOCK_EX | fcntl.LOCK_NB)")
    in_a_fork("written.write(b'b')")

    assert (tmp_path / "written").read_text() == "ab"
    assert worker.log.count("share its position") == 2
    for name in "written", "lock":
        assert f"has left the file '{tmp_path / name}' open" in worker.log


@slow
@pytest.mark.parametrize(
    ("at_import", "different"),
    [
        ("random.randn()", 3),  # It leaves a second number for the next call.
        ("random.random(100_000)", 3),
        ("random.seed(42)", 1),
        ("random.set_state(random.RandomState(42).get_state())", 1),
        ("random.set_bit_generator(random.PCG64(2**127))", 1),
    ],
)
def test_numpy_gets_a_new_seed_unless_it_has_one(preload, at_import, different):
    preload(f"from numpy import random\n{at_import}")

    assert len({in_a_fork("random.randn()") for _ in range(3)}) == different


@slow
def test_a_generator_with_a_long_seed_is_named_and_keeps_it(preload):
    code = """
from numpy import random
free, old, short = random.default_rng(), random.RandomState(), random.default_rng(42)
chosen = random.default_rng(2**127)
"""
    worker = preload(code)

    assert in_a_fork("chosen.random() == random.default_rng(2**127).random()")
    assert worker.log.count("WARNING") == 1
    assert "generator of numpy (shop.chosen, shop.free, shop.old)" in worker.log


@slow
@pytest.mark.parametrize(
    "code",
    [
        "class Model:\n def __init__(self): self.rng = default_rng()\nmodel = Model()",
        "def draw(rng=default_rng()): ...",
        "generators = [default_rng() for _ in range(1000)]",
    ],
)
def test_a_generator_in_no_global_variable_gets_a_warning(preload, code):
    worker = preload(f"from numpy.random import default_rng\n{code}")

    assert in_a_fork("1") == 1
    assert "generator of numpy (in no global variable)" in worker.log


@slow
def test_a_generator_in_a_librarys_signature_gets_no_warning(preload, tmp_path):
    (library := tmp_path / "site-packages").mkdir()
    signature = "def fit(state=random.RandomState(), *, rng=random.default_rng()): ..."
    in_c = "ctypes.pythonapi.Py_IncRef(ctypes.py_object(random.RandomState()))"
    imports = "import ctypes; from numpy import random"
    (library / "learn.py").write_text(f"{imports}\n{signature}\n{in_c}")

    worker = preload(f"import sys; sys.path.append({str(library)!r}); import learn")

    assert in_a_fork("1") == 1
    assert "WARNING" not in worker.log


@slow
def test_forks_commit_to_sqlite_after_the_preloading_process(preload, tmp_path):
    def rows():
        with closing(sqlite3.connect(tmp_path / "shop.db")) as db:
            return db.execute("SELECT count(*) FROM orders").fetchone()[0]

    code = ENGINE.format('"sqlite:///shop.db"')
    code += (
        'ask("PRAGMA journal_mode=wal"), ask("CREATE TABLE IF NOT EXISTS orders (n)")'
    )
    worker = preload(code)
    until(lambda: "has started" in worker.log)
    assert "WARNING" not in worker.log

    os.kill(worker.pids("imported")[0], signal.SIGKILL)
    until(lambda: has_ended(worker.pids("imported")[0]))
    assert rows() == 0  # The last connection deletes the write-ahead log.

    assert in_a_fork('ask("INSERT INTO orders VALUES (1)")') is None
    assert rows() == 1


@slow
def test_each_fork_gets_its_own_connection_from_sqlalchemy(preload, postgres):
    with new_database(postgres) as url:
        creator = f'lambda: __import__("psycopg").connect({url!r})'
        code = ENGINE.format(f'"postgresql+psycopg://", creator={creator}')
        worker = preload(code + 'ask("SELECT 1")')

        assert len({in_a_fork('ask("SELECT pg_backend_pid()")') for _ in "ab"}) == 2
        assert worker.stop() == 0


@slow
@pytest.mark.parametrize("pool", ["QueuePool", "StaticPool"])
def test_a_database_in_memory_keeps_its_data(preload, pool):
    options = f"poolclass=sa.{pool}, connect_args={{'check_same_thread': False}}"
    code = ENGINE.format(f"'sqlite://', {options}")
    preload(code + 'ask("CREATE TABLE prices AS SELECT 17")')

    assert in_a_fork('ask("SELECT * FROM prices")') == 17


def refused_databases(worker):
    assert worker.process.wait(WAIT_S) == 1
    (paths,) = re.findall("has left the SQLite database (.*) open, so", worker.log)
    return [Path(path).relative_to(worker.directory).name for path in paths.split(", ")]


ONLY_CONNECTION = "lambda db=sqlite3.connect('shop.db', check_same_thread=False): db"


@slow
@pytest.mark.parametrize(
    ("options", "at_import"),
    [
        ("", "ask('PRAGMA foreign_keys=1')"),
        ("", "ask('ATTACH \"z\" AS z')"),
        ("", "ask('CREATE TEMPORARY TABLE prices AS SELECT 17')"),
        ("", "engine.raw_connection().create_function('f', 1, abs)"),
        (f"creator={ONLY_CONNECTION}", "ask('SELECT 1')"),
    ],
)
def test_a_pooled_connection_that_a_new_one_cannot_replace_is_refused(
    preload, options, at_import
):
    worker = preload(ENGINE.format(f"'sqlite:///shop.db', {options}") + at_import)

    assert "shop.db" in refused_databases(worker)


@slow
def test_a_pooled_connection_that_an_event_has_set_up_is_closed(preload):
    code = """
sa.event.listen(engine, "connect", lambda db, _: db.execute("PRAGMA foreign_keys=1"))
orders = sa.Table("orders", sa.MetaData(), sa.Column("n", sa.Integer))
orders.metadata.create_all(engine)
"""
    worker = preload(ENGINE.format("'sqlite:///shop.db'") + code)

    assert in_a_fork("ask('PRAGMA foreign_keys')") == 1
    assert "WARNING" not in worker.log


@slow(everywhere=True)
def test_each_sqlite_file_that_is_open_for_writing_is_refused(preload, tmp_path):
    code = """
import concurrent.futures
empty = sqlite3.connect("empty.db")
empty.row_factory, empty.text_factory = lambda cursor, row: {"row": row}, bytes
memory = sqlite3.connect(":memory:")
memory.execute("ATTACH 'attached.db' AS attached")
guarded = sqlite3.connect("query_only.db")
guarded.execute("PRAGMA query_only=1")
both = sqlite3.connect("both.db"), sqlite3.connect("file:both.db?mode=ro", uri=True)
with concurrent.futures.ThreadPoolExecutor() as pool:
    foreign = pool.submit(lambda: sqlite3.connect("foreign.db").execute("VACUUM"))
"""
    worker = preload(code)

    names = "attached", "both", "empty", "foreign", "query_only"
    assert refused_databases(worker) == [f"{name}.db" for name in names]
    assert "on_start" in worker.log
    assert not (tmp_path / "opened").exists()
    assert (tmp_path / "empty.db").read_bytes() == b""


@slow(everywhere=True)
@pytest.mark.parametrize("journal", ["delete", "wal"])
def test_sqlite_databases_that_forks_cannot_harm_are_allowed(preload, journal):
    code = f"""
CREATE = "CREATE TABLE prices AS SELECT 17"
for name in "ro", "immutable", "closed":
    closed = sqlite3.connect(name)
    closed.executescript("PRAGMA journal_mode={journal};" + CREATE)
    closed.close()
sqlite3.connect("unreferenced").execute(CREATE)
uris = "file:ro?mode=ro", "file:immutable?immutable=1", ":memory:", ""
shared = [sqlite3.connect(uri, uri=True, check_same_thread=False) for uri in uris]
for db in shared[2:]:
    db.execute(CREATE)
shared[3].execute("CREATE TABLE beyond_the_cache AS SELECT zeroblob(5000000)")
def prices():
    return [db.execute("SELECT * FROM prices").fetchone()[0] for db in shared]
prices()
"""
    worker = preload(code)

    assert in_a_fork("prices()") == [17] * 4
    assert "WARNING" not in worker.log

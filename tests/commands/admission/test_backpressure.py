"""What goes on above maxmemory and on a full disk."""

from __future__ import annotations

import pytest

from felixresp.commands.context import Block
from felixresp.protocol.reply import OK, Error
from felixresp.server.housekeeping.memory_watch import watch_memory

KiB = 1024
BLOCKING = (
    "BLPOP none jobs 0", "BRPOP jobs 0", "BLMPOP 0 1 jobs LEFT", "BZPOPMIN due 0",
    "BZPOPMAX due 0", "BZMPOP 0 1 due MIN", "BLMOVE jobs taken LEFT LEFT 0",
    "BRPOPLPUSH jobs taken 0", "BLMOVEM jobs taken LEFT LEFT 0 COUNT 2 OBO",
)  # fmt: skip
TAKE = "redis.call('zrem', 'due', 'a')"
PROGRESS = "return redis.call('hset', 'job', 'progress', 50)"


@pytest.fixture(params=["memory", "disk"])
def fill(request, driver):
    """A function that makes the server short of room, which jobs are not taking."""
    driver.script("""
        RPUSH jobs a b c d e f
        ZADD due 1 a 2 b 3 c 4 d
        XGROUP CREATE s g 0 MKSTREAM
        XADD s 1 a 1
        XADD s 2 a 1
        XADD s 3 a 1
    """)

    def fill():
        if request.param == "memory":
            driver.run("CONFIG SET maxmemory 1")
        else:
            driver.server.space.full = True

    return fill


@pytest.fixture
def full(fill):
    fill()


def run(driver, line, client=None):
    """The driver's own parser is slow on long lines."""
    return driver.run(line.encode().split(), client)


def evaluate(driver, text, client=None):
    return driver.run([b"EVAL", text.encode(), b"0"], client)


def transaction(driver, *lines):
    return [run(driver, line) for line in ("MULTI", *lines, "EXEC")][-1]


def is_refused(reply):
    words = b"OOM", b"MISCONF", b"EXECABORT"
    return isinstance(reply, Error) and reply.text.startswith(words)


def accepted_kib(driver, line, client=None):
    """Repeat a write of 32 KiB, each time to a new key, until it is refused."""
    for count in range(200):
        key = f"k{len(driver.keyspace.databases[0])}"
        if is_refused(run(driver, line % (key, "x" * 32 * KiB), client)):
            return count * 32
    pytest.fail("it is never refused")


def use_up_reserve(driver):
    return accepted_kib(driver, "SET {s}:result:%s %s PX 9000")


def end_turn(driver):
    watch_memory(driver.server.space, driver.keyspace, driver.settings)


@pytest.mark.usefixtures("full")
def test_what_adds_is_refused_and_what_removes_goes_on(driver):
    for line in (
        "SET a 1", "SET lock 1 NX PX 9000", "XADD s * a 1", "HSET job a 1",
        "ZADD due 6 x", "LMOVE jobs taken LEFT LEFT", "RPOPLPUSH jobs taken",
        "XGROUP CREATE s new 0", "LMOVEM jobs taken LEFT LEFT",
    ):  # fmt: skip
        assert is_refused(run(driver, line)), line
    assert is_refused(transaction(driver, "DEL x", "HSET job a 1", "RPUSH jobs x"))
    assert is_refused(transaction(driver, "BLMOVE jobs taken LEFT LEFT 0"))

    assert driver.show("LPOP jobs") == "a"
    assert driver.show("LMPOP 1 jobs LEFT") == ["jobs", ["b"]]
    assert transaction(driver, "BLPOP jobs 0") == [[b"jobs", b"c"]]
    assert driver.show("ZMPOP 1 due MIN")[0] == "due"
    assert driver.show("DEL jobs due") == 2
    assert is_refused(run(driver, "SET a 1"))


@pytest.mark.usefixtures("full")
def test_a_script_that_begins_with_a_removal_finishes_even_if_it_finds_nothing(driver):
    assert is_refused(evaluate(driver, PROGRESS))
    assert evaluate(driver, "redis.call('del', 'none') " + PROGRESS) == 1
    assert is_refused(evaluate(driver, PROGRESS))


@pytest.mark.usefixtures("full")
@pytest.mark.parametrize("line", BLOCKING)
def test_blocking_pops_wait(driver, line):
    assert isinstance(driver.run(line), Block)
    assert (driver.run("LLEN jobs"), driver.run("ZCARD due")) == (6, 4)


@pytest.mark.usefixtures("full")
def test_pushes_get_half_of_the_reserve_and_results_the_rest(driver):
    pushed = accepted_kib(driver, "LPUSH %s %s")
    stored = accepted_kib(driver, "SET {s}:result:%s %s PX 9000")

    assert 256 <= pushed <= 512
    assert 480 <= stored <= 544


def test_pushes_to_a_long_list_do_not_use_up_a_full_disk(driver):
    driver.server.space.full = True
    assert 400 < accepted_kib(driver, "RPUSH jobs %s%s") <= 512

    driver.server.space.full = False
    end_turn(driver)
    driver.server.space.full = True

    assert not is_refused(run(driver, "RPUSH jobs a"))


def test_a_client_whose_script_takes_jobs_may_finish_them(driver, fill):
    worker = driver.client
    evaluate(driver, TAKE)
    fill()
    driver.client = driver.connect()
    accepted_kib(driver, "LPUSH %s %s")
    assert is_refused(evaluate(driver, PROGRESS))

    driver.client = worker

    assert evaluate(driver, PROGRESS) == 1
    assert run(driver, "LPUSH queue a") == 1
    assert transaction(driver, "SADD queues queue", "LPUSH queue b") == [1, 2]
    assert is_refused(run(driver, "SET a 1"))
    assert is_refused(evaluate(driver, "redis.call('rpoplpush', 'jobs', 'taken')"))
    assert accepted_kib(driver, "LPUSH %s %s") <= 512


def test_on_a_full_disk_a_script_takes_no_job_that_it_could_not_push(driver):
    job = "x" * 20 * KiB
    for number in range(100):
        run(driver, f"ZADD due 1 {number}{job}")
    driver.server.space.full = True

    take = "return redis.call('zpopmin', 'due')[1]"
    while isinstance(taken := evaluate(driver, take), bytes):
        driver.run([b"LPUSH", b"queue", taken])

    assert is_refused(taken)
    assert driver.run("ZCARD due") + driver.run("LLEN queue") == 100


@pytest.mark.parametrize("line", BLOCKING)
@pytest.mark.parametrize(("used", "is_open"), [(80, False), (90, True)])
def test_a_job_popped_near_the_limit_finishes_on_any_connection(
    driver, line, used, is_open
):
    driver.script("RPUSH jobs a\nZADD due 1 a\nCONFIG SET maxmemory 1000kb")
    run(driver, f"SET other {'x' * used * 10 * KiB}")
    driver.run(line)
    end_turn(driver)
    run(driver, f"SET other {'x' * 1000 * KiB}")

    assert (run(driver, "SET result 1", driver.connect()) == OK) == is_open
    driver.now_ms += 300_000
    assert is_refused(run(driver, "SET result 1"))


def test_a_job_popped_at_any_time_is_finished_or_retried(driver, fill):
    driver.run("BLPOP jobs 0")
    fill()
    driver.client = driver.connect()

    assert driver.run("SETEX result 60 1") == driver.run("SET result 2 EX 60") == OK
    assert transaction(driver, "HSET job status done") == [1]
    assert evaluate(driver, PROGRESS) == driver.run("ZADD retry 1 a") == 1
    assert is_refused(run(driver, "SET other 1"))
    assert is_refused(run(driver, "XADD s * a 1"))
    driver.now_ms += 300_000
    assert is_refused(run(driver, "SETEX result 60 3"))


def test_the_reserve_closes_when_the_data_has_been_well_below_the_limit(driver):
    driver.script("RPUSH jobs a\nCONFIG SET maxmemory 1000kb")
    run(driver, f"SET other {'x' * 900 * KiB}")
    driver.script("BLPOP jobs 0\nDEL other")
    end_turn(driver)
    driver.run("SETRANGE other 1100000 x")

    assert is_refused(run(driver, "SET result 1"))


def test_lists_that_fill_the_memory_drain_with_their_results(driver):
    driver.run("CONFIG SET maxmemory 200kb")
    accepted_kib(driver, "LPUSH %s %s")
    queues = [value.key.decode() for value in driver.keyspace.databases[0].values()]
    assert is_refused(run(driver, "SET result 1"))

    for queue in queues:
        assert isinstance(driver.run(f"BRPOP {queue} 0"), list)
        assert driver.run(f"SET result:{queue} 1") == OK


def test_without_a_reserve_a_backlog_is_popped_but_not_moved(driver):
    driver.script("RPUSH jobs a b c\nCONFIG SET maxmemory 200kb")
    accepted_kib(driver, "LPUSH %s %s")
    assert driver.run("BLMOVE jobs taken LEFT LEFT 0") == b"a"
    driver.now_ms += 1000
    for _ in range(4):
        accepted_kib(driver, "LPUSH %s %s", driver.connect())

    assert isinstance(driver.run("BLMOVE jobs taken LEFT LEFT 0"), Block)
    assert driver.show("BLPOP jobs 0") == ["jobs", "b"]


def test_a_backlog_that_fills_the_memory_moves_in_the_smallest_batches(driver):
    driver.script("RPUSH jobs a b c d\nCONFIG SET maxmemory 200kb")
    accepted_kib(driver, "LPUSH %s %s")

    assert driver.show("BLMOVEM jobs taken LEFT LEFT 0 COUNT 9 BULK") == ["a"]
    assert driver.show("BLMOVEM jobs taken LEFT LEFT 0 EXACTLY 2 BULK") == ["b", "c"]
    assert is_refused(run(driver, "LMOVEM jobs taken LEFT LEFT"))


def test_a_sorted_set_that_fills_the_memory_drains(driver):
    for number in range(10):
        run(driver, f"ZADD due {number} {number}{'x' * 32 * KiB}")
    driver.run("CONFIG SET maxmemory 200kb")

    assert [driver.run("BZPOPMIN due 0")[2] for _ in range(10)] == list(range(10))


def test_a_long_list_drains_on_a_full_disk_while_there_is_a_reserve(driver):
    for _ in range(200):
        run(driver, f"RPUSH jobs {'x' * 10 * KiB}")
    space = driver.server.space
    space.full = space.exhausted = True
    assert isinstance(driver.run("BLPOP jobs 0"), Block)
    space.exhausted = False

    assert isinstance(driver.run("BLPOP jobs 0"), list)
    assert 900 < use_up_reserve(driver) < 1100
    assert isinstance(driver.run("BLPOP jobs 0"), Block)


@pytest.mark.usefixtures("full")
def test_a_consumer_stores_results_and_next_steps(driver):
    driver.run("XREADGROUP GROUP g worker STREAMS s >")

    assert transaction(driver, "HSET results 1 done", "XACK s g 1") == [1, 1]
    assert driver.run("SET result:2 done EX 60") == OK
    driver.script("XACKADD s g 2 next a 1")
    assert driver.run("XLEN next") == 1
    assert is_refused(run(driver, "XADD s * a 1"))


@pytest.mark.usefixtures("full")
def test_without_a_reserve_a_worker_still_starts_and_drains_its_stream(driver):
    use_up_reserve(driver)

    driver.script("""
        MULTI
        XGROUP CREATE s g 0 MKSTREAM
        XCRON SET s new '0 * * * *' FIELDS a 1
    """)
    exists, due_ms = driver.run("EXEC")
    assert exists.text.startswith(b"BUSYGROUP")
    assert due_ms > driver.wall_ms
    driver.script("""
        XGROUP CREATECONSUMER s g worker
        XREADGROUP GROUP g worker STREAMS s >
        XACK s g 1 2
        XNACK s g FATAL IDS 1 3 REASON failed
    """)
    assert driver.show("XPENDING s g")[0] == 0


@pytest.mark.parametrize("line", ["SET %s %s", "SETEX %s 60 %s", "LPUSH %s %s"])
def test_a_producer_leaves_half_of_the_reserve_to_a_popped_job(driver, line):
    driver.script("RPUSH jobs a\nCONFIG SET maxmemory 1000kb")
    run(driver, f"SET other {'x' * 900 * KiB}")
    driver.run("BLPOP jobs 0")

    assert 512 < accepted_kib(driver, line, driver.connect()) < 700
    assert run(driver, f"SET result {'x' * 200 * KiB}") == OK


def test_a_producer_that_outpaces_the_workers_leaves_room_for_their_chains(driver):
    driver.run("CONFIG SET maxmemory 200kb")
    producer, job = driver.connect(), "x" * 2 * KiB
    refused = 0
    for number in range(250):
        for each in range(3):
            refused += is_refused(
                run(driver, f"LPUSH q{number}.{each} {job}", producer)
            )
        run(driver, f"LPUSH chain {job}")
        assert driver.show("BRPOP chain 0") == ["chain", job]

    assert refused > 100


def test_a_backlog_drains_only_while_its_results_fit(driver):
    driver.run("RPUSH jobs" + " a" * 100)
    driver.run("CONFIG SET maxmemory 2mb")
    accepted_kib(driver, "LPUSH %s %s", driver.connect())

    results = 0
    while isinstance(driver.run("BLPOP jobs 0"), list):
        assert run(driver, f"SET result{results} {'x' * 32 * KiB}") == OK
        results += 1

    assert 5 < results < 12


def finish_and_take(driver):
    """As BullMQ: one script stores a result and hands out the next job."""
    store = "redis.call('set', 'r' .. redis.call('incr', 'n'), string.rep('x', 32768))"
    take = "return redis.call('rpoplpush', 'wait', 'active')"
    return evaluate(driver, f"redis.call('lrem', 'active', 1, 'a') {store} {take}")


@pytest.mark.parametrize("reports_progress", [False, True])
def test_a_script_hands_out_no_job_whose_progress_would_fail(driver, reports_progress):
    driver.run("CONFIG SET maxmemory 1")
    finished = 0
    while finished < 50 and not is_refused(finish_and_take(driver)):
        finished += 1
        assert not (reports_progress and is_refused(evaluate(driver, PROGRESS)))

    assert finished in (range(20, 30) if reports_progress else [50])
    assert evaluate(driver, "return redis.call('xack', 's', 'g', 1)") == 0


def test_enqueues_on_a_workers_connection_do_not_stop_the_worker(driver):
    driver.run("CONFIG SET maxmemory 1")
    finish_and_take(driver)
    evaluate(driver, PROGRESS)
    add = "redis.call('set', redis.call('incr', 'id'), string.rep('x', 32768))"

    assert any(is_refused(evaluate(driver, add)) for _ in range(50))
    assert not is_refused(finish_and_take(driver))


@pytest.mark.usefixtures("full")
@pytest.mark.parametrize("line", ["XADD s * job a", "ZADD due NX 1 a"])
def test_a_due_job_that_was_popped_reaches_its_stream_or_goes_back(driver, line):
    use_up_reserve(driver)
    driver.run("ZPOPMIN due 1")

    assert not is_refused(run(driver, line))
    assert is_refused(run(driver, line))


def test_a_producer_that_reconnects_leaves_room_for_popped_jobs(driver):
    driver.run("RPUSH jobs" + " a" * 20)
    driver.run("CONFIG SET maxmemory 200kb")
    for number in range(8):
        driver.now_ms += 1
        producer = driver.connect()
        producer.created_ms = driver.now_ms
        if number >= 6:
            driver.run("BLPOP jobs 0")
        accepted_kib(driver, "LPUSH %s %s", producer)
        if number == 0:
            driver.run("BLPOP jobs 0")

    assert use_up_reserve(driver) >= 160


def test_on_a_full_disk_a_used_reserve_stays_used(driver):
    """Else a task worker waits for room again after each result that fits."""
    driver.server.space.full = True
    driver.run("SET {s}:result:1 a PX 9000")
    driver.server.space.full = False
    driver.run("SETRANGE other 2000000 x")
    driver.server.space.full = True
    assert is_refused(run(driver, "SET {s}:result:2 a PX 9000"))

    driver.run("DEL other")

    assert is_refused(run(driver, "SET {s}:result:2 a PX 9000"))


def test_a_script_drains_lists_that_have_taken_most_of_the_reserve(driver):
    driver.run("CONFIG SET maxmemory 1")
    take = "return redis.call('lpop', 'jobs')"
    evaluate(driver, take)
    run(driver, f"RPUSH jobs {'x' * 10 * KiB}")
    for number in range(25):
        assert run(driver, f"RPUSH q{number} {'x' * 32 * KiB}") == 1

    assert not is_refused(evaluate(driver, take))
    accepted_kib(driver, "RPUSH %s %s")
    assert is_refused(evaluate(driver, take))


@pytest.mark.usefixtures("full")
@pytest.mark.parametrize(
    ("pop", "line"),
    [
        ("ZPOPMIN none", "ZADD due 1 a"),
        ("ZPOPMIN due", "ZADD due 1 x 2 y"),
        ("ZPOPMIN due", f"ZADD due 1 {'x' * 200}"),
        ("ZPOPMIN due", f"XADD s * job {'x' * 200}"),
    ],
)
def test_no_more_is_written_than_was_popped(driver, pop, line):
    driver.run(pop)
    assert is_refused(run(driver, line))


def test_large_jobs_that_were_popped_together_all_move(driver, fill):
    job = "x" * 50 * KiB
    run(driver, f"ZADD due 0 a{job} 0 b{job}")
    driver.run("ZPOPMIN due 2")
    fill()

    refused = [is_refused(run(driver, f"XADD s * job {job}")) for _ in range(3)]
    assert refused == [False, False, True]


@pytest.mark.usefixtures("full")
def test_a_worker_without_a_reserve_is_refused_only_scripts_that_take_jobs(driver):
    evaluate(driver, TAKE)
    evaluate(driver, PROGRESS)
    use_up_reserve(driver)
    read = "local job = redis.call('zrange', 'due', 0, 0)[1] "
    trim = "redis.call('zremrangebyscore', 'due', 0, 1) "
    unlock = "redis.call('get', 'lock') redis.call('del', 'lock') "

    for text in (unlock, TAKE, trim + read, read + unlock, trim + PROGRESS):
        assert not is_refused(evaluate(driver, text)), text
    for text in (read + TAKE, read + trim, unlock + 'redis.call("RPOP", "jobs")'):
        assert is_refused(evaluate(driver, text)), text


@pytest.mark.usefixtures("full")
def test_a_rate_limiter_does_not_get_the_reserve(driver):
    evaluate(driver, "redis.call('zremrangebyscore', 'due', 0, 1)")
    assert is_refused(transaction(driver, "HSET session a 1"))


@pytest.mark.parametrize("protects", ["yes", "no"])
def test_a_script_that_has_written_finishes_beyond_the_reserve(driver, protects):
    driver.run(f"CONFIG SET maxmemory 100kb maxmemory-protect-jobs {protects}")
    text = """
        redis.call('setrange', 'large', 3000000, 'x')
        redis.call('rpush', 'q', 'a', 'b')
        return redis.call('blmovem', 'q', 'to', 'LEFT', 'LEFT', 0, 'COUNT', 2, 'BULK')
    """
    assert evaluate(driver, text) == [b"a", b"b"]


@pytest.mark.usefixtures("full")
def test_unprotected_jobs_are_popped_and_have_no_reserve(driver):
    driver.run("CONFIG SET maxmemory-protect-jobs no")

    assert driver.show("BLPOP jobs 0") == ["jobs", "a"]
    assert is_refused(run(driver, "LPUSH jobs a"))
    assert use_up_reserve(driver) == 0

"""What the Python programs share: tallies in files, worker processes, waits that end at
the first refusal, and the verdict."""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import traceback
import uuid

URL = os.environ["REDIS_URL"]
N = int(os.environ.get("N", "100"))
LIMIT = float(os.environ.get("TIMEOUT_S", "60"))
# Workers inherit it; it makes key names unique.
RUN = os.environ.setdefault("RUN_ID", uuid.uuid4().hex[:8])
DIR = os.path.join(tempfile.gettempdir(), "framework-" + RUN)
# Workers log a refused command and go on, so their logs are read too.
REFUSED = re.compile(
    r"unknown (sub)?command|ResponseError|NoScriptError|ExecAbortError"
    r"|InvalidResponse|WRONGTYPE|user_script|NoPermissionError",
    re.I,
)
workers: dict[str, subprocess.Popen] = {}
passed: list[str] = []
end = time.time() + LIMIT


class Failed(Exception):
    pass


def mark(kind, value=1):
    with open(os.path.join(DIR, kind), "a") as f:
        f.write(f"{value}\n")


def marks(kind):
    try:
        with open(os.path.join(DIR, kind)) as f:
            return f.read().splitlines()
    except FileNotFoundError:
        return []


def first_time(kind):
    """True for one caller only, in whichever process."""
    try:
        os.close(os.open(os.path.join(DIR, kind + ".once"), os.O_CREAT | os.O_EXCL))
        return True
    except FileExistsError:
        return False


def job(i, not_before=0.0):
    """The body of the N jobs. Each tenth fails once; another tenth is queued with a
    delay and must not come early."""
    if i % 10 == 9 and first_time(f"fail{i}"):
        msg = "the first attempt fails"
        raise RuntimeError(msg)
    if time.time() < not_before:
        mark("early", i)
    mark("done", i)
    return i * 2


def left():
    return max(end - time.time(), 1)


def start(name, *args):
    """Runs `python ARGS` in the program's folder, in a process group of its own."""
    here = os.path.dirname(os.path.abspath(sys.argv[0]))
    env = dict(
        os.environ,
        PYTHONPATH=os.pathsep.join([here, os.path.dirname(here)]),
        PYTHONUNBUFFERED="1",
    )
    with open(os.path.join(DIR, name + ".log"), "w") as log:
        workers[name] = subprocess.Popen(
            [sys.executable, *args],
            cwd=here,
            env=env,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )


def kill(name):
    w = workers.pop(name)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(w.pid, signal.SIGKILL)
    w.wait()


def stop(name):
    """SIGTERM, as at a deployment: the worker signs off, which has commands of its
    own."""
    workers[name].terminate()
    try:
        workers[name].wait(min(left(), 20))
    except subprocess.TimeoutExpired:
        msg = f"worker {name} did not end on SIGTERM"
        raise Failed(msg) from None
    kill(name)


def logs():
    return sorted(f for f in os.listdir(DIR) if f.endswith(".log"))


def refusal():
    return next(
        (
            f"{log}: {line.strip()}"
            for log in logs()
            for line in reversed(marks(log))
            if REFUSED.search(line)
        ),
        None,
    )


def healthy():
    if why := refusal():
        raise Failed(why)
    for name, w in workers.items():
        if w.poll() is not None:
            msg = (
                f"worker {name} ended with {w.returncode}: {marks(name + '.log')[-1:]}"
            )
            raise Failed(msg)


def wait(what, condition):
    while not (value := condition()):
        healthy()
        if time.time() > end:
            msg = f"timeout, waiting for: {what}"
            raise Failed(msg)
        time.sleep(0.1)
    return value


def wait_for_jobs():
    wait(f"{N} jobs", lambda: len(marks("done")) >= N)


def check(what, got, expected):
    if got != expected:
        msg = f"{what}: got {got!r}, expected {expected!r}"
        raise Failed(msg)
    passed.append(what)


def run(name, main):
    def give_up(number, _frame):
        signal.alarm(1)  # again, should the framework swallow it
        msg = f"{signal.Signals(number).name} after: {passed[-1:]}"
        raise Failed(msg)

    def watch():  # for the times when main() waits inside the framework
        while not over.wait(1):
            if refusal():
                return signal.alarm(1)
        return None

    os.mkdir(DIR)
    over = threading.Event()
    (watcher := threading.Thread(target=watch, daemon=True)).start()
    for number in signal.SIGTERM, signal.SIGINT, signal.SIGALRM:
        signal.signal(number, give_up)
    signal.alarm(int(LIMIT) + 10)
    why = None
    try:
        main()
        healthy()
        check("no delayed job came early", marks("early"), [])
        check("each job once", sorted(map(int, marks("done"))), list(range(N)))
    except Exception as e:
        signal.signal(signal.SIGALRM, signal.SIG_IGN)
        traceback.print_exc()
        why = refusal() or f"{e!r} after {passed[-1:]}"
    finally:
        signal.signal(signal.SIGALRM, signal.SIG_IGN)
        over.set()
        watcher.join()
        for w in list(workers):
            kill(w)
    done = marks("done")
    if why:
        for log in logs():
            print(
                f"--- {log}", *marks(log)[-25:], sep="\n", file=sys.stderr, flush=True
            )
    shutil.rmtree(DIR, ignore_errors=True)
    print(
        f"{name}: FAILED: {why}"
        if why
        else f"{name}: {len(done)} processed, {len(passed)} checks, ok=True",
        flush=True,
    )
    # Without the frameworks' exit handlers, which would try a refusing server again.
    os._exit(1 if why else 0)

"""Makes a Python on Linux look like one on macOS or Windows, as far as names go.

Every Python with this folder in PYTHONPATH runs this first. SIMULATED_SYSTEM is darwin
or win32. Each start and each fsync is appended to the file SIMULATION_LOG. The kernel
and the C libraries, LMDB among them, remain those of Linux.
"""

import ctypes
import errno
import fcntl
import importlib
import io
import os
import re
import resource
import select
import selectors
import signal
import socket
import struct
import sys
import sysconfig
import time
import types
from importlib.machinery import FileFinder, SourceFileLoader

SYSTEM, LOG = os.environ["SIMULATED_SYSTEM"], os.environ["SIMULATION_LOG"]
TEMPORARY = re.escape(os.environ.get("TMPDIR", "/tmp"))  # It may be in /dev/shm.
LINUX_PATH = re.compile(f"(?!{TEMPORARY})/(proc|sys|dev/shm)(/|$)")
LINUX_FUNCTIONS = {"prctl", "syscall", "malloc_trim", "mallopt", "memfd_create"}
ONLY_LINUX = {
    os: r"fdatasync|posix_f.*|POSIX_FADV_.*|memfd_create|MFD_.*|.*xattr|XATTR_.*"
    r"|sched_(?!yield|get_priority).*|SCHED_(BATCH|IDLE|RESET_ON_FORK)|pidfd_open"
    r"|P_PIDFD|eventfd.*|timerfd.*|pipe2|splice|copy_file_range|getrandom|[gs]etres.id"
    r"|O_(TMPFILE|DIRECT|NOATIME|PATH|LARGEFILE|RSYNC)|unshare|setns|waitid",
    select: r"epoll|EPOLL.*|POLLRDHUP",
    socket: r"TCP_(KEEPIDLE|INFO|CORK|QUICKACK|USER_TIMEOUT|DEFER_ACCEPT)|MSG_MORE"
    r"|SO_(PEERCRED|PASSCRED|DOMAIN|PROTOCOL)|SOCK_(CLOEXEC|NONBLOCK)|AF_NETLINK",
    signal: r"SIGRT.*|SIG(PWR|POLL|CLD|STKFLT)|sigtimedwait|sigwaitinfo|pidfd_.*",
    time: r"CLOCK_(BOOTTIME|TAI)|pthread_getcpuclockid",
    resource: r"RUSAGE_THREAD|prlimit|RLIMIT_(MSGQUEUE|NICE|RT.*|SIGPENDING)",
    fcntl: r"F_.ETLEASE|F_.ETPIPE_SZ|F_.*SEAL.*|F_NOTIFY|F_.ETSIG",
}
ONLY_POSIX = {
    os: r"fork.*|register_at_fork|killpg|p(read|write)v?|fch(mod|own)|chown|f?statvfs"
    r"|sysconf|nice|[gs]etsid|[gs]etpgid|gete?[ug]id|getloadavg|mkfifo|uname|wait[34]?"
    r"|O_(NONBLOCK|NOCTTY|DIRECTORY|NOFOLLOW|CLOEXEC|D?SYNC)",
    select: r"poll|POLL.*|PIPE_BUF",
    socket: r"AF_UNIX|MSG_DONTWAIT|SO_REUSEPORT",
    signal: r"SIG(?!INT|TERM|ABRT|FPE|ILL|SEGV|_DFL|_IGN).*|pthread_.*|pause|alarm"
    r"|.etitimer|sig(wait|pending|interrupt)",
    time: r"clock_.*|CLOCK_.*|tzset",
}
POSIX_MODULES = ("fcntl", "resource", "termios", "tty", "pty", "pwd", "grp")
F_FULLFSYNC = 51
MAX_FILES_PER_PROCESS = 10_240
real = types.SimpleNamespace(
    fcntl=fcntl.fcntl,
    fsync=os.fsync,
    stat=os.stat,
    open=os.open,
    getrusage=resource.getrusage,
    setrlimit=resource.setrlimit,
    getrlimit=resource.getrlimit,
    function=ctypes.CDLL.__getitem__,
)


def note(what, detail):
    with open(LOG, "a") as log:
        log.write(f"{what} {detail}\n")


def remove(names):
    for module, pattern in names.items():
        for name in filter(re.compile(pattern).fullmatch, dir(module)):
            delattr(module, name)


def refuse_linux_path(path):
    if isinstance(path, str | os.PathLike) and LINUX_PATH.match(os.fsdecode(path)):
        raise FileNotFoundError(errno.ENOENT, "No such file or directory", path)


def audit(event, args):
    if event in ("open", "os.listdir", "os.scandir"):
        refuse_linux_path(args[0])


def stat(path, **options):
    refuse_linux_path(path)
    return real.stat(path, **options)


def fsync(file, name="fsync"):
    note(name, os.readlink(f"/proc/self/fd/{file}"))
    real.fsync(file)


def function(library, name):
    if name in LINUX_FUNCTIONS:
        raise AttributeError(name)
    return proc_pidinfo if name == "proc_pidinfo" else real.function(library, name)


class OnlySources:
    """Nothing of felixresp is compiled off Linux."""

    @staticmethod
    def find_spec(name, path, _=None):
        if name.startswith("felixresp."):
            return FileFinder(path[0], (SourceFileLoader, [".py"])).find_spec(name)
        return None


# --- macOS


def proc_pidinfo(pid, flavor, _, buffer, size):
    if flavor != 4 or size < 96:  # PROC_PIDTASKINFO, and the size of its struct.
        return 0
    with open(f"//proc/{pid}/statm") as statm:
        sizes = [int(n) * resource.getpagesize() for n in statm.read().split()[:2]]
    struct.pack_into("QQ", buffer, 0, *sizes)
    return 96


def fcntl_of_macos(file, command, *args):
    if command == F_FULLFSYNC:
        return fsync(file, "F_FULLFSYNC")
    return real.fcntl(file, command, *args)


def getrusage(who):
    user, system, _, *rest = real.getrusage(who)  # Linux's peak may be pytest's.
    with open("//proc/self/status") as status:
        peak_kib = int(re.search(r"VmHWM:\s+(\d+)", status.read())[1])
    return resource.struct_rusage((user, system, peak_kib * 1024, *rest))


def getrlimit(kind):
    soft, hard = real.getrlimit(kind)
    return soft, resource.RLIM_INFINITY if kind == resource.RLIMIT_NOFILE else hard


def setrlimit(kind, limits):
    if kind == resource.RLIMIT_NOFILE:
        if not 0 <= limits[0] <= MAX_FILES_PER_PROCESS:
            msg = "current limit exceeds maximum limit"
            raise ValueError(msg)
        hard = real.getrlimit(kind)[1]
        limits = min(limits[0], hard), hard
    real.setrlimit(kind, limits)


def become_macos():
    selectors.DefaultSelector = selectors.PollSelector  # In place of kqueue.
    fcntl.F_FULLFSYNC, fcntl.fcntl = F_FULLFSYNC, fcntl_of_macos
    resource.getrusage = getrusage
    resource.getrlimit, resource.setrlimit = getrlimit, setrlimit
    setrlimit(resource.RLIMIT_NOFILE, (256, resource.RLIM_INFINITY))
    sys.modules["_scproxy"] = proxies = types.ModuleType("_scproxy")  # For urllib.
    proxies._get_proxies = proxies._get_proxy_settings = dict


# --- Windows


def open_no_directory(path, *args, **options):
    if os.path.isdir(path):
        raise PermissionError(errno.EACCES, "Permission denied", path)
    return real.open(path, *args, **options)


def no_signal_handler(*_):
    raise NotImplementedError


def become_windows():
    # These would load Windows' own C modules, or need the names that are removed.
    for name in ("asyncio", "getpass", "multiprocessing.pool", "tempfile", "uuid"):
        importlib.import_module(name)
    loop = sys.modules["asyncio"].SelectorEventLoop
    loop.add_signal_handler = loop.remove_signal_handler = no_signal_handler
    sys.modules["ssl"].enum_certificates = lambda _: []
    io._WindowsConsoleIO = type("Console", (), {})
    selectors.DefaultSelector = selectors.SelectSelector
    # Newer Pythons choose the kind of loop by sys.platform when they make the first.
    sys.modules["asyncio"].new_event_loop().close()
    pair, family = socket.socketpair, socket.AF_UNIX
    socket.socketpair = lambda: pair(family)
    sys.modules["shutil"]._use_fd_functions = False
    os.open = open_no_directory
    remove(ONLY_POSIX)
    sys.modules.update(dict.fromkeys(POSIX_MODULES))


sysconfig.get_config_vars()  # The name of their file has sys.platform in it.
remove(ONLY_LINUX)
sys.addaudithook(audit)
os.stat, os.fsync = stat, fsync
ctypes.CDLL.__getitem__ = function
sys.meta_path.insert(0, OnlySources)
{"darwin": become_macos, "win32": become_windows}[SYSTEM]()
sys.platform = SYSTEM
note("started", os.getpid())

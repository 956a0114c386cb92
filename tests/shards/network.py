"""Machines as network namespaces, joined by a switch in a namespace of its own.

The host's network is not touched: a test enters a namespace to reach anything in it.
"""

import ctypes
import os
import secrets
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.support.needs import find

SWITCH = 254  # A machine's number is the last byte of its address.
SUBNET = "192.0.2.0/24"
_CLONE_NEWNET = 0x40000000


def address_of(machine):
    return SUBNET.replace("0/24", str(machine))


class Network:
    """Its namespaces and their links end with the ``with`` block."""

    def __init__(self, machines):
        self._prefix = f"felixresp-test-{secrets.token_hex(4)}"
        with ExitStack() as stack:
            for machine in (SWITCH, *machines):
                _ip("netns", "add", self._name(machine))
                stack.callback(_ip, "netns", "delete", self._name(machine))
                self._ip(machine, "link set lo up")
            self._ip(SWITCH, "link add name eth0 type bridge")
            for machine in machines:
                peer = f"peer name eth0 netns {self._name(machine)}"
                self._ip(SWITCH, f"link add name port{machine} type veth {peer}")
                self._ip(SWITCH, f"link set port{machine} up")
                self.join(machine)
            for machine in (SWITCH, *machines):
                self._ip(machine, f"address add {address_of(machine)}/24 dev eth0")
                self._ip(machine, "link set eth0 up")
            self._stack = stack.pop_all()

    def cut_off(self, machine):
        """Packets vanish, and the machine's own link stays up: nobody is told."""
        self._ip(SWITCH, f"link set port{machine} nomaster")

    def join(self, machine):
        self._ip(SWITCH, f"link set port{machine} master eth0")

    @contextmanager
    def without_route(self, machine, other):
        """Only the link between these two is broken."""
        self._ip(machine, f"route add blackhole {address_of(other)}")
        yield
        self._ip(machine, f"route del blackhole {address_of(other)}")

    @contextmanager
    def on(self, machine):
        """This thread's new sockets and processes are that machine's. Start servers
        with ``fork=False``: the fork server is in the host's network."""
        with (
            Path("/proc/thread-self/ns/net").open() as before,
            Path("/run/netns", self._name(machine)).open() as namespace,
        ):
            _enter(namespace)
            try:
                yield
            finally:
                _enter(before)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._stack.close()

    def _name(self, machine):
        return f"{self._prefix}-{machine}"

    def _ip(self, machine, command):
        _ip("-n", self._name(machine), *command.split())


def _ip(*words):
    subprocess.run([find("ip"), *words], check=True)


def _enter(namespace):
    if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), _CLONE_NEWNET):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))

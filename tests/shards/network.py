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
_INPUT_RULE = (
    "table ip faults { chain input { type filter hook input priority 0; %s; }; }"
)


def address_of(machine):
    return SUBNET.replace("0/24", str(machine))


class Network:
    """Its namespaces and their links end with the ``with`` block."""

    def __init__(self, machines):
        self._prefix = f"felixresp-test-{secrets.token_hex(4)}"
        self._running = set()
        self._dropping = set()
        with ExitStack() as stack:
            stack.push(self)
            self._add(SWITCH)
            self._ip(SWITCH, "link add name eth0 type bridge")
            self._bring_up(SWITCH)
            for machine in machines:
                self.power_on(machine)
            stack.pop_all()

    def power_on(self, machine):
        """It has the same addresses each time, and knows no earlier connection."""
        self._add(machine)
        hardware = f"address 02:00:00:00:00:{machine:02x}"
        peer = f"peer name eth0 {hardware} netns {self._name(machine)}"
        self._ip(SWITCH, f"link add name port{machine} type veth {peer}")
        self._ip(SWITCH, f"link set port{machine} up")
        self.join(machine)
        self._bring_up(machine)

    def power_off(self, machine):
        """End its processes afterwards, so that no packet tells of their end."""
        self._ip(SWITCH, f"link delete port{machine}")
        self._delete(machine)

    def drop(self, sources, targets, percent=100):
        """The targets silently drop packets from the sources. It needs nft."""
        chance = f"numgen random mod 100 < {percent}" if percent < 100 else ""
        for target in self._running.intersection(targets):
            if others := [address_of(each) for each in sources if each != target]:
                rule = f"ip saddr {{ {', '.join(others)} }} {chance} drop"
                self._nft(target, _INPUT_RULE % rule)
                self._dropping.add(target)

    def partition(self, these, those):
        """Drop all packets between the two groups, which may overlap."""
        self.drop(these, those)
        self.drop(those, these)

    def heal(self):
        """Undo drop() and partition()."""
        while self._dropping:
            self._nft(self._dropping.pop(), "delete table ip faults")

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
        with ExitStack() as stack:
            for machine in self._running:
                stack.callback(self._delete, machine)

    def _add(self, machine):
        _ip("netns", "add", self._name(machine))
        self._running.add(machine)
        self._ip(machine, "link set lo up")

    def _bring_up(self, machine):
        self._ip(machine, f"address add {address_of(machine)}/24 dev eth0")
        self._ip(machine, "link set eth0 up")

    def _delete(self, machine):
        _ip("netns", "delete", self._name(machine))
        self._running.remove(machine)
        self._dropping.discard(machine)

    def _nft(self, machine, script):
        _ip("netns", "exec", self._name(machine), find("nft"), script)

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

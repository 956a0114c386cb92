"""A cluster of network namespaces, in which each new pod gets a new address."""

from contextlib import ExitStack

import pytest
from redis import Redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.kubernetes.manifests import objects
from tests.kubernetes.pod import Pod
from tests.kubernetes.service import ADDRESS, service
from tests.shards.network import SUBNET, SWITCH, Network
from tests.support.needs import require
from tests.support.postgresql import Postgres
from tests.support.server_process import HOST
from tests.support.waiting import until

MACHINES = range(1, 10)
PASSWORD = "secret"


class Cluster:
    def __init__(self, stack, directory):
        self._stack, self.directory = stack, directory
        self.network = stack.enter_context(Network(MACHINES))
        stack.enter_context(self.network.on(SWITCH))
        self._machines = iter(MACHINES)
        self.secrets = {"felixresp": {"password": PASSWORD}}
        self.pods = []  # The deleted ones too.
        self.password = PASSWORD  # That of new clients.

    def add_postgresql(self):
        settings = f"listen_addresses = '{HOST},{ADDRESS}'", "max_connections = 200"
        postgres = self._stack.enter_context(Postgres(*settings, trusts=SUBNET))
        self.secrets["felixresp"]["store"] = postgres.url.replace(HOST, ADDRESS)

    def apply(self, name):
        """Start a file's pods and its Service; returns the workload and the pods."""
        found = objects(name)
        workload = found.get("StatefulSet") or found["Deployment"]
        numbers = range(workload["spec"].get("replicas", 1))
        prefix = workload["metadata"]["name"]
        pods = [self.start(workload, f"{prefix}-{number}") for number in numbers]
        if "Service" in found:
            (port,) = found["Service"]["spec"]["ports"]
            self._stack.enter_context(
                service(port["port"], lambda: [p.address for p in pods if p.in_service])
            )
        self.wait_for(pods)
        return workload, pods

    def start(self, workload, name):
        pod = Pod(self, workload, name, next(self._machines))
        self._stack.callback(pod.close)
        self.pods.append(pod)
        return pod

    def wait_for(self, pods):
        until(lambda: all(pod.is_ready() for pod in pods))

    def update(self, workload, pods):
        """A StatefulSet replaces its pods from the last to the first. A Deployment
        starts the new one before it deletes the old."""
        for at, old in reversed(list(enumerate(pods))):
            if workload["kind"] == "StatefulSet":
                assert old.delete() == 0
            pods[at] = self.start(workload, old.name)
            self.wait_for(pods)
            if workload["kind"] == "Deployment":
                assert old.delete() == 0

    def client(self):
        """Of the Service. It resends nothing."""
        retry = Retry(NoBackoff(), 0)
        return Redis(ADDRESS, password=self.password, socket_timeout=30, retry=retry)


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    require("network namespaces")
    require("user namespaces")
    monkeypatch.setattr("tests.support.waiting.WAIT_S", 240.0)  # Processes start.
    with ExitStack() as stack:
        cluster = Cluster(stack, tmp_path)
        yield cluster
        print(*(f"{pod.name} {pod.address}\n{pod.log}" for pod in cluster.pods))

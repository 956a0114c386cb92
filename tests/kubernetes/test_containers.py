"""The dashboard of the manifests and of compose.yaml, and probes over IPv4 and IPv6."""

import socket
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest
import yaml

from tests.kubernetes.conftest import MACHINES, PASSWORD
from tests.kubernetes.manifests import container, objects
from tests.kubernetes.service import ADDRESS
from tests.support.repository import ROOT
from tests.support.waiting import WAIT_S
from tests.tools.web.access.test_scraping import header

pytestmark = pytest.mark.long


def get(address, port, path, **headers):
    with closing(HTTPConnection(address, port, WAIT_S)) as connection:
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def scrape(address):
    credentials = header("default", PASSWORD)
    return get(address, 8379, "/metrics", Authorization=credentials, Host="a-name")[1]


def dashboard_of_compose():
    """As a Deployment, with its command and its health check."""
    service = yaml.safe_load((ROOT / "compose.yaml").read_text())["services"][
        "dashboard"
    ]
    workload = objects("dashboard")["Deployment"]
    probe = {"exec": {"command": service["healthcheck"]["test"][1:]}}
    probe |= {"timeoutSeconds": WAIT_S}
    container(workload).update(args=service["command"], readinessProbe=probe)
    return workload


def test_the_dashboards_need_a_sign_in_and_outlive_the_server(cluster):
    of_compose = cluster.start(dashboard_of_compose(), "compose")
    _, (pod,) = cluster.apply("dashboard")
    cluster.wait_for([of_compose])
    _, (server,) = cluster.apply("server")

    def check(*texts):
        for address in ADDRESS, of_compose.address:
            paths = "/", "/metrics", "/sign-in", "/live"
            assert [get(address, 8379, x)[0] for x in paths] == [303, 401, 200, 200]
            assert all(text in scrape(address) for text in texts)

    check("felixresp_up 1", "felixresp_container_memory_ratio")
    assert server.delete() == 0
    check("felixresp_up 0")
    assert pod.delete() == 0


@pytest.mark.parametrize("hosts", [["127.0.0.1", "::1"], ["127.0.0.1"]], ids=str)
def test_pods_answer_in_each_address_family_that_they_have(cluster, hosts):
    for machine in MACHINES:
        with cluster.network.on(machine):
            setting = Path("/proc/sys/net/ipv6/conf/all/disable_ipv6")
            setting.write_text("0" if "::1" in hosts else "1")
    workloads = [objects(name)["Deployment"] for name in ("workers", "dashboard")]
    pods = [cluster.start(each, each["metadata"]["name"]) for each in workloads]
    _, (server,) = cluster.apply("server")
    cluster.wait_for(pods)

    for host in hosts:
        with cluster.network.on(server.machine):
            socket.create_connection((host, 6379), WAIT_S).close()
        for pod, workload in zip(pods, workloads, strict=True):
            probe = container(workload)["readinessProbe"]["httpGet"]
            with cluster.network.on(pod.machine):
                assert get(host, probe["port"], probe["path"])[0] == 200

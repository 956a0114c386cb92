"""The manifests fit Kubernetes's schemas, and each other."""

import pytest
import yaml
from kubernetes_validate.utils import latest_version, validate

from tests.image import instructions
from tests.kubernetes.manifests import container, objects
from tests.support.repository import ROOT

WORKLOADS = {
    "server": "StatefulSet",
    "nodes": "StatefulSet",
    "workers": "Deployment",
    "dashboard": "Deployment",
}


@pytest.mark.parametrize("version", ["1.30", latest_version()])
@pytest.mark.parametrize("name", WORKLOADS)
def test_objects_fit_the_schemas_and_select_their_pods(name, version):
    found = objects(name)
    labels = found[WORKLOADS[name]]["spec"]["template"]["metadata"]["labels"]

    for each in found.values():
        validate(each, version, strict=True)
        selector = each["spec"]["selector"]
        assert selector.get("matchLabels", selector) == labels


def test_the_pod_for_a_repair_has_the_servers_volume_and_user():
    text = (ROOT / "docs/operate/repair.md").read_text()
    pod = yaml.safe_load(text.split("```yaml")[1].split("```")[0])
    servers = objects("server")["StatefulSet"]
    claim = servers["spec"]["volumeClaimTemplates"][0]["metadata"]["name"]
    spec, theirs = pod["spec"], servers["spec"]["template"]["spec"]

    validate(pod, latest_version(), strict=True)
    name = spec["volumes"][0]["persistentVolumeClaim"]["claimName"]
    assert name == f"{claim}-{servers['metadata']['name']}-0"
    assert spec["securityContext"].items() <= theirs["securityContext"].items()
    assert spec["containers"][0]["image"] == container(servers)["image"]
    assert (
        spec["containers"][0]["volumeMounts"][0] in container(servers)["volumeMounts"]
    )


def test_the_scaler_names_the_workers_and_the_service():
    scaler = objects("keda")["ScaledObject"]["spec"]
    workers, service = objects("workers")["Deployment"], objects("nodes")["Service"]
    metadata = scaler["triggers"][0]["metadata"]

    assert scaler["scaleTargetRef"]["name"] == workers["metadata"]["name"]
    assert metadata["passwordFromEnv"] in {
        each["name"] for each in container(workers)["env"]
    }
    assert metadata["address"].startswith(f"{service['metadata']['name']}.")
    assert metadata["address"].endswith(f":{service['spec']['ports'][0]['port']}")
    assert {type(value) for value in metadata.values()} == {str}


@pytest.mark.parametrize("name", ["server", "nodes"])
def test_a_stateful_set_has_a_headless_service_and_a_memory_limit(name):
    found = objects(name)
    servers = found["StatefulSet"]

    assert servers["spec"]["serviceName"] == found["Headless"]["metadata"]["name"]
    assert container(servers)["resources"]["limits"]["memory"]


@pytest.mark.parametrize("name", WORKLOADS)
def test_all_pods_have_the_security_context_of_the_nodes(name):
    def context(workload):
        of_pod = workload["spec"]["template"]["spec"]["securityContext"]
        return of_pod | container(workload)["securityContext"]

    wanted = context(objects("nodes")["StatefulSet"])

    assert context(objects(name)[WORKLOADS[name]]).items() >= wanted.items()
    assert str(wanted["runAsUser"]) == dict(instructions())["USER"]


def test_the_image_installs_what_the_manifests_run():
    assert any("[postgresql,web]" in rest for _, rest in instructions())

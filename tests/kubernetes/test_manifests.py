"""The manifests fit Kubernetes's schemas, and each other."""

import pytest
from kubernetes_validate.utils import latest_version, validate

from tests.kubernetes.manifests import objects

WORKLOADS = {"server": "StatefulSet", "nodes": "StatefulSet", "workers": "Deployment"}


@pytest.mark.parametrize("version", ["1.30", latest_version()])
@pytest.mark.parametrize("name", WORKLOADS)
def test_objects_fit_the_schemas_and_select_their_pods(name, version):
    found = objects(name)
    labels = found[WORKLOADS[name]]["spec"]["template"]["metadata"]["labels"]

    for each in found.values():
        validate(each, version, strict=True)
        selector = each["spec"]["selector"]
        assert selector.get("matchLabels", selector) == labels


def test_the_scaler_names_the_workers_and_the_service():
    scaler = objects("keda")["ScaledObject"]["spec"]
    workers, service = objects("workers")["Deployment"], objects("nodes")["Service"]
    (container,) = workers["spec"]["template"]["spec"]["containers"]
    metadata = scaler["triggers"][0]["metadata"]

    assert scaler["scaleTargetRef"]["name"] == workers["metadata"]["name"]
    assert metadata["passwordFromEnv"] in {each["name"] for each in container["env"]}
    assert metadata["address"].startswith(f"{service['metadata']['name']}.")
    assert metadata["address"].endswith(f":{service['spec']['ports'][0]['port']}")
    assert {type(value) for value in metadata.values()} == {str}

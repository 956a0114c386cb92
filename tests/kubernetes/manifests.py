"""The objects in examples/kubernetes."""

import yaml

from tests.support.repository import ROOT

FOLDER = ROOT / "examples" / "kubernetes"


def objects(name):
    """Those of one file, by kind; a headless Service is "Headless"."""
    documents = yaml.safe_load_all((FOLDER / f"{name}.yaml").read_text())
    return {_kind(document): document for document in documents}


def container(workload):
    (only,) = workload["spec"]["template"]["spec"]["containers"]
    return only


def _kind(document):
    is_headless = document["spec"].get("clusterIP") == "None"
    return "Headless" if is_headless else document["kind"]

"""The objects in examples/kubernetes."""

import yaml

from tests.support.repository import ROOT

FOLDER = ROOT / "examples" / "kubernetes"


def objects(name):
    """Those of one file, by kind."""
    documents = yaml.safe_load_all((FOLDER / f"{name}.yaml").read_text())
    return {document["kind"]: document for document in documents}

"""What the compiled ``Settings`` needs, checked without compiling."""

import ast

from felixresp.config import SETTINGS
from tests.support.repository import ROOT


def test_every_setting_is_annotated_with_the_type_of_its_default():
    # The compiled class has no annotations, so they come from the source.
    module = ast.parse((ROOT / "felixresp/config.py").read_text())
    (settings,) = (one for one in module.body if getattr(one, "name", "") == "Settings")
    annotated = {
        line.target.id: ast.unparse(line.annotation)
        for line in settings.body
        if isinstance(line, ast.AnnAssign)
    }

    assert annotated == {
        row.attribute: type(row.default).__name__ for row in SETTINGS.values()
    }

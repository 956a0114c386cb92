"""The import path of subprocesses."""

import subprocess

from felixresp.system.interpreter import code_command


def test_our_modules_are_not_importable_as_top_level_modules():
    code = (
        "from importlib.util import find_spec\n"
        "print(find_spec('redaction'), find_spec('felixresp.redaction').name)"
    )

    printed = subprocess.check_output(code_command(code), text=True, timeout=30)

    assert printed == "None felixresp.redaction\n"

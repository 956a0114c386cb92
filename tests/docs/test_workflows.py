"""The example of docs/guides/workflows.md does what the page says."""

from __future__ import annotations

import re

from felixresp.tasks.testing import InlineWorker
from tests.support.repository import DOCS
from tests.support.server_process import ServerProcess


def test_the_album_is_packed_and_approved(tmp_path):
    page = (DOCS / "guides" / "workflows.md").read_text()
    names = {"__name__": "albums"}
    with ServerProcess.start(tmp_path, "--durability", "none") as server:
        for code in re.findall(r"```python\n(.*?)```", page, re.DOTALL):
            exec(code.replace("redis://localhost:6379", server.url), names)
        InlineWorker(names["app"]).run_until_empty()
        job = names["job"]

        assert f'`job.result()` is `"{job.result(0)}"`' in page
        assert job.progress == {"packed": 40}
        names["app"].close()

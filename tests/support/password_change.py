"""The commands that the manual gives for changing a password."""

from tests.docs.support.pages import Page


def commands(page: str, new: str) -> list[str]:
    """Those of a page in docs/operate, in their order, without ``redis-cli``."""
    blocks = Page(f"operate/{page}.md").blocks("sh", "Change a password")
    return [x.strip().removeprefix("redis-cli ").replace("NEW", new) for x in blocks]

"""Take the pictures in Chromium, from a real ``felixresp web``."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from selenium.webdriver import Chrome
from selenium.webdriver.common.by import By

from tests.docs.pictures.busy_shop import ORDER, busy_shop
from tests.support.waiting import until
from tests.tools.web.chromium import chromium
from tests.tools.web.process import pages

_WIDTH, _HEIGHT_MAX, _MARGIN = 1360, 1000, 16
# Inter, if it is installed, takes the place of Debian's system font.
_FONTS = """<fontconfig>
  <include>/etc/fonts/fonts.conf</include>
  <match>
    <test name="family" qual="first"><string>DejaVu Sans</string></test>
    <edit name="family" mode="prepend" binding="strong"><string>Inter</string></edit>
  </match>
</fontconfig>"""


def take_pictures(target: Path, minutes: int) -> Iterator[Path]:
    """Run the shop for so many minutes of the server's clock, and yield each file."""
    with TemporaryDirectory() as name:
        directory = Path(name)
        (fonts := directory / "fonts.conf").write_text(_FONTS)
        flags = "--hide-scrollbars", "--disable-lcd-text"
        with (
            patch.dict(os.environ, FONTCONFIG_FILE=str(fonts)),
            chromium(directory / "browser", *flags) as browser,
            busy_shop(directory / "data", minutes) as server,
            pages(server) as address,
        ):
            for page in _visit_pages(browser, address):
                yield _save(browser, target / f"web-{page}.png")


def _visit_pages(browser: Chrome, address: str) -> Iterator[str]:
    """Yield each picture's name while the browser shows its page."""

    def shows(url: str, text: str) -> bool:
        _resize(browser, _HEIGHT_MAX)
        browser.get(url)
        return text in browser.find_element(By.TAG_NAME, "main").text

    until(lambda: shows(f"{address}/", "payments"))
    yield "overview"
    retrying = f"{address}/jobs?key=payments&group=workers&state=retrying"
    until(lambda: shows(retrying, "502 Bad Gateway"))
    yield "jobs"
    until(lambda: shows(f"{address}/dead?key=mail&group=workers", "no such user"))
    for box in browser.find_elements(By.CSS_SELECTOR, "tbody [type=checkbox]")[:3]:
        browser.execute_script("arguments[0].click()", box)  # Without scrolling to it.
    yield "dead-letters"
    suspended = f"{address}/jobs?key=orders&group=workers&state=suspended&q={ORDER}"
    until(lambda: shows(suspended, "shop.fulfil"))
    link = browser.find_element(By.CSS_SELECTOR, "main table a[href*='entry?']")
    job = link.get_attribute("href")
    until(lambda: shows(job, "503 Service Unavailable"))
    yield "job"
    until(lambda: shows(f"{address}/search?q={ORDER}", "shop.book_parcel"))
    yield "search"


def _save(browser: Chrome, file: Path) -> Path:
    """End the picture below a panel, unless that would leave out most of the page."""
    panels = browser.find_elements(By.CSS_SELECTOR, "main > *")
    ends = [int(panel.rect["y"] + panel.rect["height"]) + _MARGIN for panel in panels]
    fitting = [end for end in ends if _HEIGHT_MAX / 2 < end <= _HEIGHT_MAX]
    _resize(browser, max(fitting, default=_HEIGHT_MAX))
    file.write_bytes(browser.get_screenshot_as_png())
    if shutil.which("pngquant"):  # With a palette, the file has a third of the size.
        subprocess.run(["pngquant", "--nofs", "-f", "-o", file, file], check=True)
    return file


def _resize(browser: Chrome, height: int) -> None:
    size = {"width": _WIDTH, "height": height, "deviceScaleFactor": 1, "mobile": False}
    browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)

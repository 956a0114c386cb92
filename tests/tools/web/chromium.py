"""Headless Chromium, with its background networking off."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from selenium.webdriver import Chrome, ChromeOptions
from selenium.webdriver.chrome.service import Service

from tests.support.needs import find, require

_FLAGS = (
    "--headless",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
)
# Even without a window, Chromium renders its own toolbar and keeps old pages alive.
LEAN = (
    "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIReloadButton,"
    "InitialWebUI,BackForwardCache,RenderDocument,SpareRendererForSitePerProcess",
    "--disable-software-rasterizer",
    "--kiosk",
)
PHONE, DESK = 390, 1440


@contextmanager
def chromium(directory: Path, *flags: str) -> Iterator[Chrome]:
    require("chromium", "chromedriver")
    options = ChromeOptions()
    options.binary_location = find("chromium")
    for flag in (*_FLAGS, *flags, f"--user-data-dir={directory}"):
        options.add_argument(flag)
    if os.geteuid() == 0:
        options.add_argument("--no-sandbox")  # Without it root cannot start it.
    options.set_capability(
        "goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"}
    )
    with Chrome(options, Service(find("chromedriver"))) as running:
        yield running


def show_as(browser: Chrome, width: int, colours: str = "light") -> None:
    size = {"width": width, "height": 900, "deviceScaleFactor": 1}
    ask = browser.execute_cdp_cmd
    ask("Emulation.setDeviceMetricsOverride", {**size, "mobile": width == PHONE})
    feature = {"name": "prefers-color-scheme", "value": colours}
    ask("Emulation.setEmulatedMedia", {"features": [feature]})


def complaints(browser: Chrome) -> list[str]:
    """The console's log: script errors, CSP violations and missing files."""
    return [line["message"] for line in browser.get_log("browser")]


def hosts(browser: Chrome) -> set[str]:
    """The hosts that the pages requested since the last call."""
    lines = (json.loads(line["message"]) for line in browser.get_log("performance"))
    sent: Iterator[Mapping[str, Any]] = (line["message"] for line in lines)
    return {
        urlsplit(one["params"]["request"]["url"]).netloc
        for one in sent
        if one["method"] == "Network.requestWillBeSent"
    }

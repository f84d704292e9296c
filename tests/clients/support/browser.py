"""Debian's Chromium without a screen. Needs the package playwright."""

import atexit
import functools
import shutil

from support.harness import needs_program
from playwright.sync_api import sync_playwright


@functools.cache
def _driver():
    """A process can have only one."""
    driver = sync_playwright().start()
    atexit.register(driver.stop)
    return driver


def launch():
    needs_program("chromium", "chromium")
    return _driver().chromium.launch(executable_path=shutil.which("chromium"))

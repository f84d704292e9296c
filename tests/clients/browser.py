"""Debian's Chromium without a screen. Needs the package playwright."""

import atexit
import shutil

from harness import needs_program
from playwright.sync_api import sync_playwright


def launch():
    needs_program("chromium", "chromium")
    driver = sync_playwright().start()
    atexit.register(driver.stop)
    return driver.chromium.launch(executable_path=shutil.which("chromium"))

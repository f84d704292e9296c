"""Drives the console in Chromium. With PICTURES=FOLDER, each examined page is saved there at desktop and phone width."""

import contextlib
import functools
import os
import re
import tempfile
from pathlib import Path

from playwright.sync_api import expect

from support.browser import launch
from support.harness import checked

DESKTOP, PHONE = {"width": 1400, "height": 850}, {"width": 375, "height": 800}
HOSTILE = "<img src=missing.png onerror=alert(1)>"
AVRO = """{"type": "record", "name": "Order", "namespace": "shop", "fields": [{"name": "id", "type": "long"}, {"name": "price", "type": "double"},
  {"name": "tags", "type": {"type": "map", "values": {"type": "array", "items": "string"}}}, {"name": "next", "type": ["null", "Order"]}]}"""
PROTOBUF = """syntax = "proto3"; message First {} message Outer { enum Kind { OLD = 0; NEW = 1; }
  message Order { int32 id = 1; repeated sint64 steps = 2; Kind kind = 3; Order next = 4; string note = 5; double price = 6; } }"""
# By file extension: a schema, the CLI's flags for it, and a value.
WRITTEN = {
    "avsc": (AVRO, "", '{"id":-7,"price":1.5,"tags":{"a":["é"]},"next":{"id":1,"price":0.5,"tags":{},"next":null}}'),
    "proto": (PROTOBUF, "--schema-message Order", '{"id":-7,"steps":["1","-2"],"kind":"NEW","next":{"note":"é"},"price":1.5}'),
    "json": ('{"type": "object"}', "", '{"id":7}'),
}

expect.set_options(timeout=30_000)
chromium = functools.cache(launch)


@functools.cache
def axe():
    with tempfile.TemporaryDirectory() as folder:
        checked("fetch axe-core", ["npm", "install", "--silent", "--prefix", folder, "axe-core@4"])
        return (Path(folder) / "node_modules/axe-core/axe.min.js").read_text()


@contextlib.contextmanager
def visit(origin, login=None, refused=(), zone="UTC"):
    """Opens the console. Fails on a request to another host, and on any browser error except the statuses in `refused`."""
    context = chromium().new_context(base_url=f"{origin}/console", ignore_https_errors=True, viewport=DESKTOP, timezone_id=zone)
    page, errors = context.new_page(), []
    page.on("console", lambda line: line.type in ("error", "warning") and errors.append(line.text))
    page.on("pageerror", lambda error: errors.append(str(error)))
    page.on("request", lambda request: request.url.startswith(origin) or errors.append(request.url))
    try:
        page.goto("#")
        if login:
            log_in(page, *login)
            expect(page.locator("#who")).to_contain_text(f"User:{login[0]}")
        yield page
        assert not [error for error in errors if not any(f"status of {status}" in error for status in refused)], errors
    except Exception:
        print(errors, page.locator("main").inner_text()[:1500])
        raise
    finally:
        context.close()


def log_in(page, user, password):
    page.get_by_label("User", exact=True).fill(user)
    page.get_by_label("Password").fill(password)
    page.keyboard.press("Enter")


def shows(page, pattern, **options):
    expect(page.locator("main")).to_contain_text(re.compile(pattern, re.DOTALL), use_inner_text=True, **options)


def fill(place, fields):
    """Fills in fields by their labels. A select is set by an option's label or value."""
    for label, value in fields.items():
        field = place.get_by_label(label, exact=True)
        if field.evaluate("it => it.tagName") == "SELECT":
            field.select_option(value)
        elif isinstance(value, bool):
            field.set_checked(value)
        else:
            field.fill(value)


def press(place, name):
    place.get_by_role("button", name=name, exact=True).click()


def act(page, button, fields=None, outcome=None, error=None, picture=None, preview=None):
    """Opens a dialog, fills it in and submits it. Expects a notice with `outcome`, or an error in the dialog.

    With `preview`, the first submission must show that text. The dialog is then filled in with the name that it asks for.
    """
    press(page, button)
    dialog = page.get_by_role("dialog")
    fill(dialog, fields or {})
    if preview:
        dialog.get_by_role("button").last.click()
        expect(dialog.get_by_role("status").first).to_contain_text(re.compile(preview))
        if (check := dialog.get_by_label(re.compile("to confirm"))).count():
            check.fill(dialog.get_by_text(re.compile("to confirm")).inner_text().split()[1])
    if picture:
        examine(page, f"dialog-{picture}")
    dialog.get_by_role("button").last.click()
    if error:
        expect(dialog.get_by_role("alert")).to_contain_text(re.compile(error))
        page.keyboard.press("Escape")
    else:
        expect(page.locator("#notice")).to_contain_text(re.compile(outcome))
    expect(dialog).to_have_count(0)


def examine(page, name):
    """Checks accessibility in dark mode at phone width and in light mode at desktop width, and that nothing overflows."""
    page.evaluate(f"() => {{ if (!window.axe) {{ {axe()} }} }}")
    for colours, size in (("dark", PHONE), ("light", DESKTOP)):
        page.emulate_media(color_scheme=colours)
        page.set_viewport_size(size)
        found = page.evaluate("axe.run({preload: false}).then((found) => found.violations)")
        if folder := os.environ.get("PICTURES"):
            page.screenshot(path=f"{folder}/{name.replace('/', '-')}-{size['width']}.png", caret="initial")
        assert not found, (name, colours, [(it["id"], it["nodes"][0]["html"], it["nodes"][0]["failureSummary"]) for it in found])
        assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), f"{name} overflows {size}"

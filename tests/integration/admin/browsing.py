"""Helpers for operating the admin page in a browser. TENURE_PICTURES=FOLDER saves screenshots there."""

import contextlib
import os
import shlex

import pytest
from tests.harness.processes import plain
from tests.harness.skips import installed
from tests.harness.waiting import HANG_S

from .endpoints import TOKEN

expect = pytest.importorskip("playwright.sync_api").expect
MARKUP = "<img src=x onerror=alert(1)><b>bold</b>"


def picture(page, name, selector):
    if folder := os.environ.get("TENURE_PICTURES"):
        page.locator(selector).screenshot(path=f"{folder}/admin-{name}.png", caret="initial")


@contextlib.contextmanager
def browser_on(machine, browser):
    """Yield a tab of a browser that runs in a machine's network namespace."""
    launcher = machine.root / "chromium"
    launcher.write_text(f'#!/bin/sh\nexec {shlex.join([*machine.prefix, installed("chromium")])} "$@"\n')
    launcher.chmod(0o700)
    with browser.browser_type.launch(executable_path=launcher, args=["--no-proxy-server"], env=plain()) as remote:
        page = remote.new_page(ignore_https_errors=True)
        page.set_default_timeout(1000 * HANG_S)
        yield page


def enter(page, text):
    page.keyboard.insert_text(text)
    page.keyboard.press("Enter")


def tab_to(page, control):
    expect(control).to_be_visible()
    for _ in range(20):
        page.keyboard.press("Tab")
        if control.evaluate("node => node === document.activeElement"):
            return
    pytest.fail(f"the keyboard does not reach {control}")


def unlock(page, endpoint):
    """Open the page of an endpoint or at a URL, and enter the token."""
    page.goto(endpoint if isinstance(endpoint, str) else f"http://127.0.0.1:{endpoint.port}/")
    expect(page.get_by_label("Admin token")).to_be_visible()  # `focus` does not wait for visibility
    page.get_by_label("Admin token").focus()
    enter(page, TOKEN)


def row_of(page, section, name):
    return page.locator(f"#{section}-rows tbody tr", has=page.get_by_text(name, exact=True))


def press(page, action, name):
    """Press a row's button with the keyboard."""
    page.get_by_role("button", name=f"{action}: {name}", exact=True).press("Enter")


def hold_requests(page, route):
    """Keep the page's requests to a route from leaving. Returns the list in which they collect."""
    held = []
    page.route(f"**/page/{route}", lambda request: held.append(request))  # noqa: PLW0108 - no built-in methods
    return held


def lose_next_answer(page, route, *, arrives):
    page.route(f"**/page/{route}", lambda request: (arrives and request.fetch(), request.abort("timedout")), times=1)


def save(page, name, text):
    """Edit a setting with the keyboard."""
    press(page, "Edit", name)
    page.locator("#editor-value").fill(text)
    page.keyboard.press("Enter")

"""The admin page's listings in a browser: every row can be reached, read in full, and operated by keyboard."""

import contextlib
import json
import os
import re
import threading

import pytest
import redis
from tests.harness.waiting import HANG_S
from tests.integration.services.runs import run_here

import tenure
from tenure._api import problems

from .browsing import MARKUP, expect, picture, press, row_of, unlock

pytestmark = pytest.mark.uninstrumented


@pytest.mark.long
def test_last_of_sixty_locks_can_be_found_and_revoked(page, member, member_page):
    locks = page.locator("#locks")
    with contextlib.ExitStack() as stack:
        for number in range(60):
            stack.enter_context(member.lock(f"import:{number:02}", ttl=600))
        unlock(page, member_page)
        expect(locks).to_contain_text("Locks 1 to 50 of 60")
        locks.get_by_role("button", name="Next").press("Enter")
        expect(row_of(page, "lock", "import:59")).to_be_visible()
        expect(locks.get_by_role("button", name="Next")).to_be_focused()
        locks.get_by_role("searchbox").fill("import:59")
        expect(locks.locator("tbody tr")).to_have_count(1)
        page.once("dialog", lambda dialog: dialog.accept())
        press(page, "Revoke", "import:59")
        expect(locks.locator(".badge")).to_have_text("revoked")
        expect(row_of(page, "lock", "import:59")).to_be_focused()
        expect(page.locator("#lock-message")).to_contain_text("import:59 was revoked")
    expect(locks).to_contain_text("Nothing was found")
    expect(page.locator("#lock-message")).to_have_text("import:59 was revoked, and that holder no longer has it.")


@pytest.mark.long
def test_revocation_is_confirmed_if_the_next_holder_has_the_lock_at_once(page, store, with_token):
    def hand_over(request):
        response = request.fetch()
        lock.release(ticket)
        successor.acquire()
        request.fulfill(response=response)

    lock, successor = store.lock("report", ttl=600), store.lock("report", ttl=600)
    ticket = lock.acquire().detach()
    unlock(page, with_token)
    expect(row_of(page, "lock", "report")).to_contain_text("detached: any process with its ticket")
    expect(row_of(page, "lock", "report")).not_to_contain_text(f"process {os.getpid()}")
    picture(page, "detached", "#locks")
    page.route("**/page/revoke", hand_over)
    questions = []
    page.once("dialog", lambda dialog: (questions.append(dialog.message), dialog.accept()))
    press(page, "Revoke", "report")
    expect(page.locator("#lock-message")).to_have_text("report was revoked, and that holder no longer has it.")
    assert re.search(r"stays taken until it expires in [\d.]+\smin, .* tenure revoke NAME \d+ --force", questions[0])
    expect(row_of(page, "lock", "report")).to_contain_text(f"process {os.getpid()}")
    successor.release()


@pytest.mark.long
def test_problems_beyond_the_summary_are_listed(page, member, member_page):
    for number in range(12):
        problems.report(member._backend, "lock_lost", b"lock %02d" % number, f"lost {number} {MARKUP}", lasting=True)
    unlock(page, member_page)
    expect(page.locator("#summary")).to_contain_text("and 2 more times")
    expect(row_of(page, "problem", "lock 11")).to_contain_text(f"lost 11 {MARKUP}")


@pytest.mark.long
def test_key_is_found_by_its_escaped_name(page, member, member_page):
    member.set_many({b"odd\xff\n\xc2\xa0end": b"escaped", rb"odd\xff\n\xa0end": b"literal", "other": b"1"})
    unlock(page, member_page)
    rows = page.locator("#key-rows tbody tr")
    expect(rows).to_have_count(3)
    page.locator("#keys").get_by_role("searchbox").fill(
        rows.filter(has_text="escaped").locator("code").first.inner_text()
    )
    expect(rows.locator("[data-heading=Value]")).to_have_text(["literal", "escaped"])


@pytest.mark.long
def test_long_value_can_be_opened_and_copied_whole(page, member, member_page, monkeypatch):
    monkeypatch.setattr("tenure.admin.values.PART_BYTES", 999)
    member["report"] = (
        text := json.dumps([MARKUP, *["größe"] * 180, "the end"], ensure_ascii=False, indent=0)
    ).encode()
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    unlock(page, member_page)
    press(page, "Open", "report")
    expect(page.locator("#viewer-text")).to_contain_text(MARKUP)
    page.get_by_role("button", name="Copy").click()
    expect(page.locator("#viewer-message")).to_have_text("The whole value was copied.")
    assert page.evaluate("navigator.clipboard.readText()") == page.locator("#viewer-text").text_content() == text
    expect(page.locator("img, b, #viewer-more:visible")).to_have_count(0)
    page.keyboard.press("Escape")
    expect(page.get_by_role("button", name="Open: report")).to_be_focused()


@pytest.mark.long
def test_focus_stays_with_a_job_while_its_row_changes_and_moves(page, member, member_page):
    may_fail = threading.Event()

    def work():
        if "fail" in member:
            assert may_fail.wait(HANG_S)
            raise OSError("no paper")

    for name in ("backup", "report"):
        run_here(member.every(10**9, name=name)(work))
    member["fail"] = b""
    row = row_of(page, "schedule", "report")
    unlock(page, member_page)
    page.once("dialog", lambda dialog: dialog.accept())
    press(page, "Run now", "report")
    expect(row).to_contain_text("running")
    may_fail.set()
    expect(page.locator("#schedule-rows tbody tr").first).to_contain_text("no paper")
    assert row.evaluate("row => row.contains(document.activeElement)")
    expect(page.locator("#schedule-message")).to_be_empty()


@pytest.mark.long
@pytest.mark.parametrize("section", ["lock", "key"])
def test_next_and_previous_show_the_start_of_their_page(page, member, member_page, section):
    member.set_many({f"item:{number:03}": b"" for number in range(110)})
    with contextlib.ExitStack() as stack:
        for number in range(110):
            stack.enter_context(member.lock(f"item:{number:03}", ttl=600))
        unlock(page, member_page)
        for action, first in (("Next", "item:050"), ("Next", "item:100"), ("Previous", "item:050")):
            page.locator(f"#{section}s").get_by_role("button", name=action).click()
            expect(row_of(page, section, first)).to_be_in_viewport(ratio=1)


@pytest.mark.long
def test_run_that_no_process_starts_is_explained_and_can_be_cancelled(page, member, member_page):
    with tenure.connect(member.engine.redis_address, timeout=HANG_S) as program:
        run_here(program.every(10**9, name="report")(lambda: None))
    row = row_of(page, "schedule", "report")
    unlock(page, member_page)
    page.once("dialog", lambda dialog: dialog.accept())
    press(page, "Run now", "report")
    expect(row).to_contain_text("No process runs this job")
    picture(page, "unclaimed", "#schedules")
    press(page, "Cancel", "report")
    expect(page.locator("#schedule-message")).to_have_text("The requested run of report was cancelled.")
    expect(row).not_to_contain_text("No process")
    assert "tenure:schedule-request:report" not in member


@pytest.mark.long
def test_lost_keys_and_permits_are_listed_under_their_own_names(page, member, member_page):
    for number in range(10):  # the summary has no room for more
        problems.report(member._backend, "lock_lost", b"lock %d" % number, "lost", lasting=True)
    unlock(page, member_page)
    for name, claim in (
        ("workers/7", member.ephemeral("workers/7", b"up", ttl=3)),
        ("pool", member.semaphore("pool", 2, ttl=3)),
    ):
        with contextlib.suppress(tenure.errors.LockLost), claim:
            page.once("dialog", lambda dialog: dialog.accept())
            press(page, "Revoke", name)
            expect(row_of(page, "problem", name)).to_contain_text("was lost")
    expect(page.locator("body")).not_to_contain_text(r"\x00")


def test_sorted_set_opens_with_its_scores(page, member, member_page):
    with redis.Redis.from_url(f"redis://{member.engine.redis_address}") as client:
        client.zadd("ranking", {"ada": 1.5, MARKUP: 20})
    unlock(page, member_page)
    press(page, "Open", "ranking")
    expect(page.locator("#viewer-text")).to_have_text(f"ada: 1.5\n{MARKUP}: 20\n")


def test_long_value_with_a_long_name_can_be_opened(page, member, member_page):
    endings = ("first", "second")
    member.set_many({"n" * 3000 + ending: b"x" * 2000 + ending.encode() for ending in endings})
    unlock(page, member_page)
    for position, ending in enumerate(endings):
        page.get_by_role("button", name="Open").nth(position).click()
        expect(page.locator("#viewer-text")).to_have_text("x" * 2000 + ending)
        page.keyboard.press("Escape")

"""After a button's request got no answer, the page warns, and then says what became of it."""

import re

import pytest
from tests.harness.product_timeouts import ENDLESS_S
from tests.harness.waiting import HANG_S
from tests.integration.services.runs import run_here

import tenure

from .browsing import expect, lose_next_answer, press, save, unlock

pytestmark = [pytest.mark.uninstrumented, pytest.mark.parametrize("arrives", [True, False])]
pydantic = pytest.importorskip("pydantic")


class Shop(pydantic.BaseModel):
    size: int = 20

    @pydantic.field_validator("size")
    @classmethod
    def is_small(cls, size):
        if size > 100:
            raise ValueError("too large")
        return size


def press_without_answer(page, action, name, route, *, arrives):
    lose_next_answer(page, route, arrives=arrives)
    press(page, action, name)


def test_revocation_without_an_answer_reports_its_outcome(page, member, member_page, arrives):
    member.lock("report", ttl=ENDLESS_S).acquire().detach()
    page.on("dialog", lambda dialog: dialog.accept())
    unlock(page, member_page)
    press_without_answer(page, "Revoke", "report", "revoke", arrives=arrives)
    expect(page.locator("#lock-message")).to_have_text("report was revoked." if arrives else "report was not revoked.")


@pytest.mark.long
def test_run_request_without_an_answer_reports_its_outcome(page, member, member_page, arrives):
    run_here(member.every(10**9, name="report")(lambda: None))
    page.on("dialog", lambda dialog: dialog.accept())
    unlock(page, member_page)
    press_without_answer(page, "Run now", "report", "run", arrives=arrives)
    outcome = re.compile(r"A run of report (has started since|was requested)") if arrives else "No run of report"
    expect(page.locator("#schedule-message")).to_contain_text(outcome)


@pytest.mark.long
def test_cancellation_without_an_answer_reports_its_outcome(page, member, member_page, arrives):
    with tenure.connect(member.engine.redis_address, timeout=HANG_S) as program:
        run_here(program.every(10**9, name="report")(lambda: None))
    page.on("dialog", lambda dialog: dialog.accept())
    unlock(page, member_page)
    press(page, "Run now", "report")
    press_without_answer(page, "Cancel", "report", "cancel-run", arrives=arrives)
    expect(page.locator("#schedule-message")).to_contain_text("was cancelled" if arrives else "was not cancelled")


@pytest.mark.long
def test_restore_without_an_answer_reports_its_outcome(page, member, member_page, arrives):
    member.settings("shop/", Shop)
    unlock(page, member_page)
    save(page, "shop/size", "500")
    expect(message := page.locator("#setting-message")).to_contain_text("the service rejects the change")
    press_without_answer(page, "Restore the previous value", "shop/size", "restore", arrives=arrives)
    expect(message).to_contain_text("no longer has the rejected value" if arrives else "was not restored")
    assert ("shop/size" in member) != arrives

"""Editing settings in a browser: secrets, types, quotes, and undoing a value that the service rejects."""

import dataclasses
from typing import Annotated

import pytest
from tests.harness.waiting import HANG_S, wait_until

import tenure

from .browsing import MARKUP, expect, hold_requests, picture, press, row_of, save, unlock

pytestmark = pytest.mark.uninstrumented
pydantic = pytest.importorskip("pydantic")


class Mail(pydantic.BaseModel):
    password: pydantic.SecretStr = pydantic.SecretStr("unset")

    @pydantic.field_validator("password")
    @classmethod
    def is_long(cls, value):
        if len(value) < 8:
            raise ValueError("a password needs eight characters")
        return value


@dataclasses.dataclass
class Shop:
    banner: str = 'Say "hello"'
    page_size: int = 20
    version: str = "1.10"

    def __post_init__(self):
        if self.page_size > 100:
            raise ValueError("a page holds at most 100 items")


def test_secret_stays_hidden_after_its_program_has_exited(page, member, member_page, monkeypatch):
    monkeypatch.setattr("tenure._services.settings.catalog.SETTLING_S", 3600)  # the field's own notice never appears
    member["mail/password"] = b"correct horse" * 50
    with tenure.connect(member.engine.redis_address, timeout=HANG_S) as program:
        program.settings("mail/", Mail)
    unlock(page, member_page)
    expect(row_of(page, "key", "mail/password")).to_contain_text("**********")
    expect(page.locator("#settings")).to_be_hidden()
    assert "horse" not in page.content()


@pytest.mark.long
def test_secret_survives_an_empty_save_and_can_be_restored_without_being_sent(page, member, member_page):
    member["mail/password"] = b"correct horse"
    member.settings("mail/", Mail)
    responses = []
    page.on("requestfinished", lambda request: responses.append(request.response()))
    unlock(page, member_page)
    press(page, "Edit", "mail/password")
    page.get_by_role("button", name="Save").click()
    expect(page.locator("#setting-message")).to_have_text("mail/password was left unchanged.")
    assert member["mail/password"] == b"correct horse"

    save(page, "mail/password", "short")
    expect(row_of(page, "setting", "mail/password")).to_contain_text("the model's own code rejected it")
    press(page, "Restore the previous value", "mail/password")
    expect(page.locator("#setting-message")).to_have_text("mail/password has its previous value again.")
    assert member["mail/password"] == b"correct horse"
    assert not any(b"horse" in response.body() for response in list(responses))


@pytest.mark.long
def test_value_of_the_wrong_type_is_refused_in_the_dialog(page, member, member_page):
    member["shop/page_size"] = b"50"
    member.settings("shop/", Shop)
    unlock(page, member_page)
    save(page, "shop/page_size", "5O")
    expect(page.locator("#editor-error")).to_contain_text("not saved, because the type is int")
    assert member["shop/page_size"] == b"50"
    page.locator("#editor-value").fill("60")
    expect(page.locator("#editor-error")).to_be_empty()
    page.keyboard.press("Enter")
    expect(page.locator("#setting-message")).to_have_text("shop/page_size was saved.")
    assert member["shop/page_size"] == b"60"


@pytest.mark.long
def test_default_text_is_edited_and_stored_without_quotes(page, member, member_page):
    shop = member.settings("shop/", Shop)
    unlock(page, member_page)
    for name, text in (("shop/banner", Shop.banner), ("shop/version", Shop.version)):
        press(page, "Edit", name)
        expect(page.locator("#editor-value")).to_have_value(text)
        page.keyboard.press("Enter")
        expect(page.locator("#setting-message")).to_have_text(f"{name} was saved.")
        assert member[name] == text.encode()
    assert tenure.feed_of(shop).wait(HANG_S)
    assert shop == Shop()


@pytest.mark.long
def test_rejected_value_is_reported_in_view_and_can_be_restored(page, member, member_page):
    member.settings("a/", dataclasses.make_dataclass("Many", [(f"field{number}", int, 0) for number in range(30)]))
    shop = member.settings("shop/", Shop)
    message, row = page.locator("#setting-message"), row_of(page, "setting", "shop/page_size")
    unlock(page, member_page)
    save(page, "shop/page_size", "500")
    expect(message).to_contain_text("was saved, but the service rejects the change")
    expect(row).to_contain_text("a page holds at most 100 items")
    expect(message).to_be_in_viewport()
    expect(page.locator("#setting-rows tbody tr").first).to_contain_text("shop/page_size")  # the row has moved up
    expect(row.get_by_role("button", name="Edit")).to_be_focused()
    expect(row.get_by_role("button", name="Restore")).to_be_in_viewport()

    save(page, "shop/page_size", "400")
    expect(message).to_contain_text("is still reported as invalid")
    press(page, "Restore the previous value", "shop/page_size")
    expect(row).not_to_contain_text("invalid")
    expect(row).to_contain_text("not set")
    expect(row).to_be_focused()
    wait_until(lambda: not tenure.feed_of(shop).errors)


@pytest.mark.long
@pytest.mark.parametrize(
    ("hint", "text", "reason"),
    [(Annotated[int, pydantic.Field(le=100)], "999", "at most 100"), (pydantic.PositiveInt, "-1", "more than 0")],
)
def test_value_outside_its_limits_is_refused_in_the_dialog(page, member, member_page, hint, text, reason):
    member["shop/page_size"] = b"50"
    member.settings("shop/", pydantic.create_model("Limited", page_size=(hint, 20)))
    unlock(page, member_page)
    save(page, "shop/page_size", text)
    expect(page.locator("#editor-error")).to_contain_text(reason)
    assert member["shop/page_size"] == b"50"


@pytest.mark.long
def test_deleting_a_secret_needs_a_confirmation(page, member, member_page):
    member["mail/password"] = b"correct horse"
    member.settings("mail/", Mail)
    unlock(page, member_page)
    press(page, "Edit", "mail/password")
    page.get_by_role("button", name="Use the default").click()  # Playwright dismisses the question
    expect(page.locator("#editor-error")).to_be_empty()
    expect(page.locator("#editor")).to_be_visible()
    assert member["mail/password"] == b"correct horse"
    page.once("dialog", lambda dialog: dialog.accept())
    page.get_by_role("button", name="Use the default").click()
    expect(page.locator("#setting-message")).to_contain_text("mail/password was deleted")
    assert "mail/password" not in member


def test_new_secret_is_masked_and_must_not_be_blank(page, member, member_page):
    member["mail/password"] = b"correct horse"
    member.settings("mail/", Mail)
    unlock(page, member_page)
    save(page, "mail/password", " ")
    expect(page.locator("#editor-value")).to_have_attribute("type", "password")
    expect(page.locator("#editor-error")).to_contain_text("a secret must not be blank")
    assert member["mail/password"] == b"correct horse"


@pytest.mark.long
@pytest.mark.parametrize(("text", "outcome"), [("30", "shop/page_size was saved."), ("3O", "the type is int")])
def test_save_that_outlasts_its_dialog_reports_its_outcome(page, member, member_page, text, outcome):
    member.settings("shop/", Shop)
    held = hold_requests(page, "setting")
    unlock(page, member_page)
    save(page, "shop/page_size", text)
    expect(page.locator("#editor-error")).to_have_text("Saving…")
    page.get_by_role("button", name="Cancel").click()
    expect(page.locator("#setting-message")).to_have_text("shop/page_size is still being saved…")
    wait_until(lambda: page.title() and held)[0].continue_()  # Playwright delivers requests only during its calls
    expect(page.locator("#setting-message")).to_contain_text(outcome)


@pytest.mark.long
def test_slow_sign_in_leaves_the_focus_where_the_operator_has_put_it(page, member, member_page):
    member.settings("shop/", Shop)
    member["shop/banner"] = b"sale"
    held = hold_requests(page, "keys")
    unlock(page, member_page)
    (edit := page.get_by_role("button", name="Edit: shop/page_size")).focus()
    wait_until(lambda: page.title() and held)[0].continue_()
    expect(page.locator("#key-rows")).to_contain_text("shop/banner")
    expect(edit).to_be_focused()


@pytest.mark.long
def test_conflict_shows_the_current_value_which_can_then_be_replaced(page, member, member_page):
    member.settings("shop/", Shop)
    unlock(page, member_page)
    press(page, "Edit", "shop/banner")
    member["shop/banner"] = MARKUP.encode()
    page.locator("#editor-value").fill("mine")
    page.keyboard.press("Enter")
    expect(page.locator("#editor-error")).to_contain_text("has changed since")
    expect(page.locator("#editor-current code")).to_have_text(MARKUP)
    assert member["shop/banner"] == MARKUP.encode()
    picture(page, "conflict", "#editor")
    page.keyboard.press("Enter")
    expect(page.locator("#setting-message")).to_have_text("shop/banner was saved.")
    assert member["shop/banner"] == b"mine"


@pytest.mark.long
def test_conflict_does_not_show_a_secret(page, member, member_page):
    member.settings("mail/", Mail)
    unlock(page, member_page)
    press(page, "Edit", "mail/password")
    member["mail/password"] = b"correct horse"
    page.locator("#editor-value").fill("correct horse")  # a right guess must look like a wrong one
    page.keyboard.press("Enter")
    expect(page.locator("#editor-current code")).to_have_text("**********")


def test_forgetting_the_token_removes_names_and_errors_without_an_update(page, member, member_page):
    member["shop/page_size"] = b"500"
    member.settings("shop/", Shop)
    unlock(page, member_page)
    expect(page.locator("#summary")).to_contain_text("shop/page_size")
    expect(row_of(page, "setting", "shop/page_size")).to_be_visible()
    with page.expect_request("**/page/group"):
        hold_requests(page, "group")
    page.get_by_role("button", name="Forget the token").click()
    assert "page_size" not in page.content()
    assert "at most 100" not in page.content()
    with page.expect_request(lambda request: "authorization" not in request.headers):
        page.unroute("**/page/group")  # an answer that was requested with the token arrives late
    assert "page_size" not in page.content()
    expect(page.locator("#summary h2")).to_have_text("A setting is invalid")

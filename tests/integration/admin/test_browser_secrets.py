"""In a browser, the page shows no secret, loses none unasked, and says what became of a save without an answer.

The tests share one store, so each has a prefix of its own.
"""

import json
from dataclasses import make_dataclass

import pytest
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._services.settings import catalog

from .browsing import expect, hold_requests, lose_next_answer, picture, press, row_of, save, unlock

pytestmark = pytest.mark.uninstrumented
pydantic = pytest.importorskip("pydantic")
pydantic_settings = pytest.importorskip("pydantic_settings")

SECRET, MASK = "Zq8xVv31kPw7", "**********"
URL = f"postgresql://app:{SECRET}@db/shop"


class Server(pydantic.BaseModel):
    host: str = "localhost"
    password: pydantic.SecretStr = pydantic.SecretStr("unset")


class Shop(pydantic.BaseModel):
    database: pydantic.PostgresDsn = pydantic.PostgresDsn(f"postgresql://default:{SECRET}@localhost/shop")
    mail: Server = Server()
    pin: pydantic.Secret[int] | None = None
    size: int = 20
    token: pydantic.SecretStr | None = None


class FromEnvironment(pydantic_settings.BaseSettings):
    api_key: pydantic.SecretStr | None = None
    size: int = 20

    @pydantic.field_validator("size")
    @classmethod
    def fits_the_plan(cls, size, info):
        if size > 100:
            raise ValueError(f"too large for {info.data['api_key'].get_secret_value()}")
        return size


@pytest.fixture(autouse=True)
def publish_at_once(monkeypatch):
    monkeypatch.setattr(catalog, "SETTLING_S", 0)


@pytest.fixture
def bodies(page):
    """Return a function that gives all that the endpoint has sent to the browser."""
    responses = []
    page.on("requestfinished", lambda request: responses.append(request.response()))
    return lambda: b"".join(response.body() for response in list(responses)).decode()


def answer_question(page, questions, *, agrees):
    page.once(
        "dialog", lambda dialog: (questions.append(dialog.message), dialog.accept() if agrees else dialog.dismiss())
    )


def test_secret_under_another_name_or_in_a_validators_message_is_hidden(page, bodies, store, with_token, monkeypatch):
    monkeypatch.setenv("API_KEY", SECRET)
    store.set_many({"renamed/API_KEY": SECRET.encode(), "environment/size": b"500"})
    store.settings("renamed/", FromEnvironment)
    store.settings("environment/", FromEnvironment)
    unlock(page, with_token)
    expect(row_of(page, "key", "renamed/API_KEY")).to_contain_text(MASK)
    expect(row_of(page, "setting", "environment/size")).to_contain_text("500 invalid")
    assert SECRET not in bodies()


def test_password_in_a_url_is_masked_and_the_mask_is_never_saved(page, bodies, store, with_token):
    store["url/database"] = URL.encode()
    store.settings("url/", Shop)
    unlock(page, with_token)
    for section in ("setting", "key"):
        expect(row_of(page, section, "url/database")).to_contain_text(f"postgresql://app:{MASK}@db/shop")
    save(page, "url/database", f"postgresql://app:{MASK}@other/shop")
    expect(page.locator("#editor-error")).to_contain_text("only stands for the hidden password")
    picture(page, "mask", "#editor")
    answer_question(page, questions := [], agrees=False)
    page.locator("#editor-value").fill("postgresql://app@other/shop")
    page.keyboard.press("Enter")
    expect(page.locator("#editor-error")).to_contain_text("leaves out the password")
    assert (len(questions), store["url/database"]) == (1, URL.encode())
    page.locator("#editor-value").fill("postgresql://app:new@other/shop")
    page.keyboard.press("Enter")
    expect(page.locator("#setting-message")).to_have_text("url/database was saved.")
    assert SECRET not in bodies()


def test_tokens_and_passwords_are_masked_in_any_value_and_other_text_is_readable(page, bodies, store, with_token):
    templates = {
        "token": "https://{}@git.example/shop.git",
        "punctuation": "amqp://app:{}@queue/shop",
        "mistyped": "postgresql//app:{}@db/shop",
        "query": "https://maps.example/v1?api_key={}&zoom=3",
        "owner": "user:ann@example.com",
    }
    store.set_many({f"text/{name}": url.format(f"a@b/{SECRET}").encode() for name, url in templates.items()})
    store["text/token"] = templates["token"].format(SECRET).encode()
    store.settings("text/", make_dataclass("Texts", [(name, str, URL) for name in templates]))
    unlock(page, with_token)
    for name, url in templates.items():
        for section in ("setting", "key"):
            expect(row_of(page, section, f"text/{name}")).to_contain_text(url.format(MASK))
    assert SECRET not in bodies()


@pytest.mark.long(keep=1)
@pytest.mark.parametrize(
    ("field", "value"), [("mail", '{"host": "new"}'), ("database", "postgresql://default@new/shop")]
)
def test_new_host_without_the_password_of_the_default_needs_a_confirmation(page, store, with_token, field, value):
    store.settings(f"unset-{field}/", Shop)
    unlock(page, with_token)
    answer_question(page, questions := [], agrees=False)
    save(page, name := f"unset-{field}/{field}", value)
    expect(page.locator("#editor-error")).to_contain_text("password")
    assert (len(questions), name in store) == (1, False)
    answer_question(page, questions, agrees=True)
    page.keyboard.press("Enter")
    expect(page.locator("#setting-message")).to_have_text(f"{name} was saved.")


def test_nested_setting_shows_its_plain_fields_and_only_the_secret_is_retyped(page, bodies, store, with_token):
    store.json["partly/mail"] = {"host": "old.example", "password": SECRET}
    store.settings("partly/", Shop)
    unlock(page, with_token)
    shown = json.dumps({"host": "old.example", "password": MASK})
    expect(row_of(page, "setting", "partly/mail")).to_contain_text(shown)
    press(page, "Edit", "partly/mail")
    expect(editor := page.locator("#editor-value")).to_have_value(shown)
    picture(page, "nested", "body")
    editor.fill(shown.replace("old", "new"))
    page.keyboard.press("Enter")
    expect(page.locator("#editor-error")).to_contain_text("only stands for the hidden password")
    editor.fill(shown.replace(MASK, "another"))
    page.keyboard.press("Enter")
    expect(page.locator("#setting-message")).to_have_text("partly/mail was saved.")
    assert store.json["partly/mail"] == {"host": "old.example", "password": "another"}
    assert SECRET not in bodies()


@pytest.mark.long
def test_nested_secret_is_dropped_only_after_a_question_and_never_carried_over(page, store, with_token):
    store.json["nested/mail"] = stored = {"host": "old", "password": SECRET}
    store.settings("nested/", Shop)
    unlock(page, with_token)
    answer_question(page, questions := [], agrees=False)
    save(page, "nested/mail", '{"host": "new"}')
    expect(page.locator("#editor-error")).to_contain_text("leaves out password")
    picture(page, "dropped", "#editor")
    assert (len(questions), store.json["nested/mail"]) == (1, stored)
    answer_question(page, questions, agrees=True)
    page.keyboard.press("Enter")
    expect(page.locator("#setting-message")).to_have_text("nested/mail was saved.")
    assert store.json["nested/mail"] == {"host": "new"}


@pytest.mark.long
def test_secret_of_the_wrong_type_is_refused(page, store, with_token):
    shop = store.settings("typed/", Shop)
    unlock(page, with_token)
    save(page, "typed/pin", "abc")
    expect(page.locator("#editor-error")).to_contain_text("expected int")
    assert "typed/pin" not in store
    page.locator("#editor-value").fill("1234")
    page.keyboard.press("Enter")
    expect(page.locator("#setting-message")).to_have_text("typed/pin was saved.")
    assert tenure.feed_of(shop).wait(HANG_S)
    assert shop.pin.get_secret_value() == 1234


@pytest.mark.long
def test_secret_that_another_operator_has_replaced_causes_a_conflict(page, store, with_token):
    store["both/token"] = b"first"
    store.settings("both/", Shop)
    unlock(page, with_token)
    press(page, "Edit", "both/token")
    store["both/token"] = b"theirs"
    page.locator("#editor-value").fill("mine")
    page.keyboard.press("Enter")
    expect(page.locator("#editor-error")).to_contain_text("has changed since")
    assert store["both/token"] == b"theirs"
    store["both/unrelated"] = b"no conflict"
    page.keyboard.press("Enter")
    expect(page.locator("#setting-message")).to_have_text("both/token was saved.")
    assert store["both/token"] == b"mine"


@pytest.mark.long(keep=1)
@pytest.mark.parametrize(
    ("field", "arrives", "closes"), [("token", True, True), ("token", False, False), ("size", False, True)]
)
def test_save_without_an_answer_warns_until_its_outcome_is_known(page, store, with_token, field, arrives, closes):
    store[name := f"lost-{field}-{arrives}/{field}"] = b"10"
    store.settings(name.removesuffix(field), Shop)
    lose_next_answer(page, "setting", arrives=arrives)
    held, message = hold_requests(page, "setting-outcome"), page.locator("#editor-error")
    unlock(page, with_token)
    save(page, name, "30")
    expect(message).to_contain_text("may have been stored")
    if closes:
        page.get_by_role("button", name="Cancel").click()
        expect(message := page.locator("#setting-message")).to_contain_text("may have been stored")
    wait_until(lambda: page.title() and held)[0].continue_()  # Playwright delivers requests only during its calls
    expect(message).to_have_text(f"{name} was saved." if arrives else f"{name}: the change was not saved.")
    assert store[name] == (b"30" if arrives else b"10")


@pytest.mark.long
def test_secret_can_be_saved_again_after_its_answer_was_lost(page, store, with_token):
    store["again/token"] = b"first"
    store.settings("again/", Shop)
    lose_next_answer(page, "setting", arrives=True)
    hold_requests(page, "setting-outcome")
    unlock(page, with_token)
    save(page, "again/token", "second")
    expect(page.locator("#editor-error")).to_contain_text("may have been stored")
    page.keyboard.press("Enter")
    expect(page.locator("#setting-message")).to_have_text("again/token was saved.")


def test_switch_without_an_answer_reports_its_outcome(page, store, with_token):
    store["beta"] = b"false"
    lose_next_answer(page, "flag", arrives=True)
    unlock(page, with_token)
    page.get_by_role("switch", name="beta").click()
    expect(page.locator("#key-message")).to_have_text("beta is now true.")
    expect(page.get_by_role("switch", name="beta")).to_be_checked()

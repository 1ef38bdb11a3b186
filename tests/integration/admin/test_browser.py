"""The admin page in a browser: its views, its access control, and its use by keyboard and on a phone."""

import contextlib
import dataclasses
import os
import re
import time

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.services.runs import run_here

import tenure.admin
from tenure._api import problems
from tenure._services.schedules import runner as schedule_runner
from tenure._services.settings import catalog as settings_catalog
from tenure.coordinator import ShardedCoordinator

from .browsing import MARKUP, enter, expect, picture, tab_to, unlock
from .endpoints import TOKEN

pytestmark = pytest.mark.uninstrumented


@pytest.mark.long
def test_follower_page_shows_all_members_and_peer_errors(page, cluster, endpoints):
    for _ in range(50):
        cluster.stores[1].increment("visits")
        cluster.stores[3].get("visits")
    old = cluster.wait_for_leader()
    cluster.engines[old].transfer_leadership(old % 3 + 1)
    page.goto(f"http://127.0.0.1:{endpoints[old].port}/")
    expect(page.locator("#summary")).to_contain_text("The group is working")
    expect(page.locator("#members article", has_text="% full")).to_have_count(3)
    expect(page.locator("#members article", has_text="from memory, under the lease")).to_have_count(1)
    expect(page.locator("#members article", has_text="ask the leader")).to_have_count(2)
    expect(page.locator("#lease-now")).to_contain_text(re.compile(r"\d\sm?s left on member \d, renewed"))
    expect(page.locator("#lapses")).to_contain_text("handed leadership over")
    expect(page.locator("#latencies article", has_text="99% within")).to_have_count(4)
    expect(page.locator("body")).not_to_contain_text(re.compile("undefined|NaN|null"))
    hits = page.locator("#members article dt:text('Lease hits') + dd")
    expect(hits.nth(2)).to_contain_text(re.compile(r"^0% of \d+ reads"))
    for _ in range(5000):
        cluster.stores[old % 3 + 1].get("visits")
    expect(hits.nth(old % 3)).to_contain_text(re.compile(r"^(100|9\d\.\d)% of 5,0\d\d reads in the last minute"))
    picture(page, "group", "#group")

    for id in set(endpoints) - {old}:
        cluster.stop(id, graceful=False)
    cluster.campaign(old)  # simulate an election timeout
    expect(page.locator("#summary")).to_contain_text("knows no leader")
    expect(page.locator("#summary")).to_contain_text(f"member {old} cannot reach member")
    expect(page.locator("#lease-now")).to_contain_text("No lease")
    endpoints[old].close()
    expect(page.locator("#summary")).to_contain_text(f"Member {old} does not answer")


@pytest.mark.parametrize(
    ("cluster", "heading", "title"), [(None, "tenure", "tenure"), ("shop", "tenure shop", "shop · tenure")]
)
def test_heading_shows_only_a_non_default_cluster_name(page, tmp_path, cluster, heading, title):
    with tenure.open(tmp_path, cluster=cluster, config=STABLE) as store, tenure.admin.serve(store) as endpoint:
        page.goto(f"http://127.0.0.1:{endpoint.port}/")
        expect(page.locator("#source")).to_contain_text("Served by member 1")
        expect(page.locator("h1")).to_have_text(heading)
        expect(page).to_have_title(title)


@pytest.mark.long
def test_page_can_be_operated_with_the_keyboard_alone(page, store, with_token):
    store.set_many({"shop:new-checkout": b"false", "shop:limits": b'{"cart": 50}', "other": b"1"})
    store.set("shop:session:4f2a", b'{"user": 42, "cart": [%b]}' % b", ".join([b"1017"] * 60), ex=1800)
    page.emulate_media(color_scheme="dark")
    page.goto(f"http://127.0.0.1:{with_token.port}/")
    tab_to(page, page.get_by_label("Admin token"))
    enter(page, "wrong")
    expect(page.get_by_role("alert")).to_contain_text("That is not")
    enter(page, TOKEN)
    expect(page.locator("#service")).to_be_focused()
    expect(page.locator("#key-rows")).to_contain_text("other")
    tab_to(page, page.get_by_role("searchbox"))
    page.keyboard.insert_text("shop:")
    expect(page.locator("#key-rows tbody tr")).to_have_count(3)
    switch = page.get_by_role("switch", name="shop:new-checkout")
    tab_to(page, switch)
    # Whether a renewal notices the revocation before the block ends depends on the browser's speed.
    with contextlib.suppress(tenure.errors.LockLost), store.lock("nightly-report", ttl=60) as lock:
        page.keyboard.press("Space")
        expect(switch).to_be_checked()
        assert store["shop:new-checkout"] == b"true"
        expect(page.locator("[data-heading='Fencing token']")).to_have_text(str(lock.token))
        expect(page.locator("[data-heading='Holder']")).to_contain_text(f"process {os.getpid()} on ")
        expect(page.locator("[data-heading='Since']")).to_contain_text("ago")
        picture(page, "keys", "#keys")
        page.once("dialog", lambda dialog: dialog.accept())
        page.get_by_role("button", name="Revoke: nightly-report").click()
        expect(page.locator("#lock-rows .badge")).to_have_text("revoked")
        switch.focus()

    store["shop:new-checkout"] = b"changed elsewhere"
    page.keyboard.press("Space")  # page updates must not move the focus off the switch
    expect(page.locator("#key-message")).to_contain_text("was not switched")
    expect(page.locator("#key-rows")).to_contain_text("changed elsewhere")
    page.get_by_role("button", name="Forget the token").press("Enter")
    expect(page.locator("body")).not_to_contain_text("shop:")


def test_page_escapes_stored_markup_fits_a_phone_and_supports_dark_mode(page, store, without_token):
    store.set_many({MARKUP: MARKUP.encode(), "W" * 200: b"W" * 2000, "a-flag": b"true"})
    page.set_viewport_size({"width": 360, "height": 740})
    with store.lock(MARKUP, ttl=60):
        page.goto(f"http://127.0.0.1:{without_token.port}/")
        expect(page.get_by_text(MARKUP, exact=True)).to_have_count(3)
        expect(page.locator("img, b, [role=switch]")).to_have_count(0)
        assert page.evaluate("document.documentElement.scrollWidth") <= 360
    for scheme, background in (("light", "rgb(244, 245, 247)"), ("dark", "rgb(16, 20, 24)")):
        page.emulate_media(color_scheme=scheme)
        expect(page.locator("body")).to_have_css("background-color", background)


@pytest.mark.long
def test_problem_details_require_the_token_and_are_escaped(page, store, with_token):
    problems.report(store._backend, "setting_invalid", b"key", MARKUP, lasting=True)
    try:
        page.goto(f"http://127.0.0.1:{with_token.port}/")
        expect(page.locator("#summary")).to_contain_text("a setting is invalid")
        expect(page.locator("#summary")).not_to_contain_text(MARKUP)
        page.get_by_label("Admin token").focus()
        enter(page, TOKEN)
        expect(page.locator("#summary")).to_contain_text(MARKUP)
        expect(page.locator("img, b")).to_have_count(0)
    finally:
        problems.resolve(store._backend, "setting_invalid", b"key")
    expect(page.locator("#summary")).to_contain_text("The group is working")


def test_dns_rebinding_does_not_expose_keys(page, store, without_token):
    store["private"] = b"1"
    page.goto(f"http://rebound.test:{without_token.port}/")
    expect(page.get_by_role("alert")).to_contain_text("has no admin token")
    expect(page.locator("body")).not_to_contain_text("private")


@dataclasses.dataclass
class Shop:
    new_checkout: bool = False
    page_size: int = 20
    banner: str = ""


@pytest.fixture
def shop(tmp_path, monkeypatch):
    """Yield the store and settings of a service with a failed job, a mistyped flag, an exceeded limit and a lock."""
    monkeypatch.setattr(schedule_runner, "SETTLING_S", 0)
    monkeypatch.setattr(settings_catalog, "SETTLING_S", 0)
    with (
        tenure.open(tmp_path, cluster="shop", redis="127.0.0.1:0", config=STABLE) as store,
        store.lock("import:catalogue", ttl=60),
    ):

        @store.every("03:00", name="invoices", tz="Europe/Berlin")
        def invoices():
            if "mended" not in store:
                raise ConnectionRefusedError("mail.internal:587 refused the connection")

        run_here(store.every(900, name="expire-carts")(lambda: time.sleep(0.04)))
        with pytest.raises(ConnectionRefusedError):
            run_here(invoices)
        store.set_many({"shop/new_checkout": b"ture", "shop/page_size": b"50"})
        assert not all(store.limit("login:ada", 5, per=3600) for _ in range(6))
        yield store, store.settings("shop/", Shop)


@pytest.mark.long
@pytest.mark.parametrize("width", [1180, 360])
def test_operator_can_fix_a_mistyped_flag_and_rerun_a_failed_job(page, shop, width):
    store, settings = shop
    page.set_viewport_size({"width": width, "height": 800})
    headline, job = page.locator("#summary h2"), page.locator("#schedule-rows tbody tr", has_text="invoices")
    with tenure.admin.serve(store, token=TOKEN) as endpoint:
        unlock(page, endpoint)
        expect(headline).to_have_text("The job invoices has failed, and the setting shop/new_checkout is invalid")
        expect(job).to_contain_text(re.compile(r"03:00, Europe/Berlin.*ago.*failed.*ConnectionRefusedError.*in \d"))
        expect(page.locator("#setting-rows tbody tr").first).to_contain_text(re.compile("ture invalid.*true or false"))
        expect(page.locator("#limit-rows")).to_contain_text("login:ada")
        expect(page.locator("#service")).not_to_contain_text(re.compile(r"undefined|NaN|null|\[object"))
        assert page.locator("#locks").bounding_box()["y"] < page.locator("#members").bounding_box()["y"]
        assert page.evaluate("document.documentElement.scrollWidth") <= width
        if folder := os.environ.get("TENURE_PICTURES"):
            clip = {"x": 0, "y": 0, "width": width, "height": page.locator("#members").bounding_box()["y"]}
            page.screenshot(
                path=f"{folder}/admin-{'service' if width > 400 else 'phone'}.png",
                full_page=True,
                clip=clip,
                caret="initial",
            )

        page.get_by_role("button", name="Edit: shop/new_checkout").click()
        page.get_by_role("combobox", name="Value").select_option("true")
        page.get_by_role("button", name="Save").click()
        expect(headline).to_have_text("The job invoices has failed")
        assert settings.new_checkout is True

        store["mended"] = b""
        page.once("dialog", lambda dialog: dialog.accept())
        job.get_by_role("button", name="Run now").click()
        expect(job).to_contain_text("succeeded")
        expect(headline).to_have_text("The group is working")


def test_pages_of_a_member_and_a_client_say_whether_a_prefix_is_leased(page, member, member_page):
    with (
        tenure.connect(member.engine.redis_address, timeout=HANG_S, read_mostly=[MARKUP]) as reader,
        tenure.admin.serve(reader, token=TOKEN) as own_page,
    ):
        for endpoint in (member_page, own_page):
            unlock(page, endpoint)
            cells = page.locator("#prefix-rows td")
            wait_until(lambda cells=cells: reader.get(MARKUP) or cells.all_inner_texts() == [MARKUP, "leased"])
        expect(page.locator("#prefix-note")).to_contain_text(re.compile(r"has had [\d,]+ hits? and [\d,]+ miss"))


def test_remote_store_page_shows_status_and_rejects_conflicting_edits(page, shop):
    store, _ = shop
    row = page.locator("#setting-rows tbody tr", has_text="shop/banner")
    with (
        tenure.connect(store.engine.redis_address, timeout=HANG_S) as other,
        tenure.admin.serve(other, token=TOKEN) as endpoint,
    ):
        unlock(page, endpoint)
        expect(page.locator("#summary h2")).to_contain_text("The job invoices has failed")
        expect(page.locator("#facts")).to_contain_text(store.engine.redis_address)
        row.get_by_role("button").click()
        page.get_by_role("textbox", name="Value").fill(MARKUP)
        page.keyboard.press("Enter")
        expect(row).to_contain_text(MARKUP)
        expect(page.locator("img, b, #group:visible, #keys:visible")).to_have_count(0)

        row.get_by_role("button").click()
        store["shop/banner"] = b"changed elsewhere"
        expect(row).to_contain_text("changed elsewhere")
        expect(page.get_by_role("textbox", name="Value")).to_have_value(MARKUP)
        page.get_by_role("button", name="Use the default").click()
        expect(page.locator("#editor-error")).to_contain_text("has changed since")
        page.keyboard.press("Escape")
        row.get_by_role("button").click()
        page.get_by_role("button", name="Use the default").click()
        expect(row).to_contain_text("not set")
        assert "shop/banner" not in store

        store.close()
        expect(page.locator("#summary h2")).to_have_text("The store does not answer")


def test_page_shows_all_groups_of_a_host(page):
    with LocalCluster(1, groups=3) as cluster:
        store = ShardedCoordinator.over(cluster.engines[1]).kv
        for number in range(9):
            store[f"key {number}"] = b"value"
        with tenure.admin.serve(store) as endpoint:
            page.goto(f"http://127.0.0.1:{endpoint.port}/")
            expect(page.locator("#summary")).to_contain_text("All 3 groups have a leader")
            expect(page.locator("#members")).to_contain_text("leads 3 of 3 groups")
            expect(page.locator("#members")).to_contain_text("9 keys, up to date")
            expect(page.locator("#keys code", has_text="key ")).to_have_count(9)

"""The admin pages of three groups of three members, in a browser."""

import re

import pytest
from tests.harness.served_groups import ServedGroups
from tests.harness.timing import FAILOVER

import tenure.admin

from .browsing import expect, picture, row_of, unlock
from .endpoints import TOKEN

pytestmark = [pytest.mark.long, pytest.mark.uninstrumented]


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    folder = tmp_path_factory.mktemp("shop")
    (folder / "token").touch(0o600)
    (folder / "token").write_text(TOKEN)
    with ServedGroups(folder, (3, 3, 3), config=FAILOVER, settings={"admin_token_file": "token"}) as served:
        yield served


def page_of(shop, id):
    return f"http://{shop.address(id, 'admin')}/"


def expect_all_groups(page, shop):
    leaders = [re.compile(f"Member [{ids[0]}-{ids[-1]}]") for ids in shop.groups]
    expect(page.locator("#group-rows td:nth-child(2)")).to_have_text(leaders)
    links = page.locator("#group-rows a").evaluate_all("links => links.map((link) => link.href)")
    assert links == [page_of(shop, id) for id in range(1, 10)]


def test_search_for_a_key_of_another_group_leads_to_it(page, shop):
    key = shop.name_in(2, "orders/ä & #")
    with shop.connect() as store:
        store[key] = b"shipped"
    unlock(page, page_of(shop, 1))
    page.locator("#keys").get_by_label("Keys that begin with").fill(key)
    expect(page.locator("#key-rows")).to_contain_text("No keys found in this group")
    picture(page, "groups-search", "body")
    page.locator("#key-rows p", has_text="exactly this name belongs to").get_by_role("link", name="group 2").click()
    unlock(page, page.url)
    expect(page.locator("#source")).to_contain_text(re.compile("Served by member [789]"))
    expect(page.locator("#keys").get_by_label("Keys that begin with")).to_have_value(key)
    expect(row_of(page, "key", key)).to_contain_text("shipped")
    expect(page.locator("#key-rows")).not_to_contain_text("exactly this name")


def test_every_page_lists_all_groups_and_shows_when_one_has_lost_its_majority(page, shop):
    with shop.connect() as store, tenure.admin.serve(store) as endpoint:
        service = f"http://127.0.0.1:{endpoint.port}/"
        pages = {page_of(shop, ids[0]): "All 3 groups are working" for ids in shop.groups}
        for url, headline in (pages | {service: "The store is working"}).items():
            page.goto(url)
            expect(page.locator("#summary h2")).to_have_text(headline)
            expect_all_groups(page, shop)
        try:
            for id in shop.groups[0][1:]:
                shop.kill(id)
            expect(page.locator("#summary .bad")).to_contain_text("group 0: ")
            expect(row_of(page, "group", "Group 0")).to_contain_text("no leader")
            picture(page, "groups-service", "body")
            page.get_by_role("link", name="Member 9").click()
            expect(page.locator("#summary .warn h2")).to_have_text("Group 0 has no leader")
            expect(page.locator("#summary")).to_contain_text("Start a majority of its members")
            picture(page, "groups-member", "body")
        finally:
            for id in shop.groups[0][1:]:
                shop.start(id)
        expect(page.locator("#summary .good h2")).to_have_text("All 3 groups are working")

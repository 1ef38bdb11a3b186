"""The admin pages of three groups of three members, in a browser."""

import contextlib
import json
import re
import shlex
from dataclasses import make_dataclass
from functools import partial
from types import SimpleNamespace

import pytest
from tests.harness.machines import machines
from tests.harness.product_timeouts import ENDLESS_S, PATIENT_TENURE, lengthen
from tests.harness.served_groups import ServedGroups
from tests.harness.timing import FAILOVER, STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.services.runs import run_here

import tenure.admin
from tenure._api import problems
from tenure._services.schedules.records import Record

from .browsing import browser_on, enter, expect, picture, press, row_of, save, unlock
from .endpoints import BEARER, TOKEN, ask

pytestmark = [pytest.mark.long, pytest.mark.uninstrumented]


def groups_with_token(folder, sizes, config):
    (folder / "token").touch(0o600)
    (folder / "token").write_text(TOKEN)
    return ServedGroups(folder, sizes, config=config, settings={"admin_token_file": "token"})


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    """Groups that notice an outage quickly. They may also take a stall for one, and refuse what the page asks."""
    with groups_with_token(tmp_path_factory.mktemp("shop"), (3, 3, 3), FAILOVER) as served:
        yield served


@pytest.fixture(scope="module")
def steady(tmp_path_factory):
    """Groups whose pages wait for each other, for tests in which every click must succeed."""
    served = groups_with_token(tmp_path_factory.mktemp("steady"), (1, 1, 1), STABLE)
    served.program = PATIENT_TENURE
    with served:
        yield served


@pytest.fixture
def store(request, monkeypatch):
    """A client of the groups that the test uses."""
    served = request.getfixturevalue("steady" if "steady" in request.fixturenames else "shop")
    monkeypatch.setattr("tenure._services.settings.catalog.SETTLING_S", 0)
    lengthen(monkeypatch)
    served.wait_for_maps()
    with served.emptied().connect() as connected:
        yield connected


@contextlib.contextmanager
def killed(shop, *ids):
    try:
        for id in ids:
            shop.kill(id)
        yield
    finally:
        for id in ids:
            shop.start(id)


def endpoint_of(shop, id):
    return SimpleNamespace(port=shop.port(id, "admin"))


def page_of(shop, id):
    return f"http://{shop.address(id, 'admin')}/"


def expect_all_groups(page, shop):
    leaders = [re.compile(f"Member [{ids[0]}-{ids[-1]}]") for ids in shop.groups]
    expect(page.locator("#group-rows td:nth-child(2)")).to_have_text(leaders)
    expect(page.locator("#group-rows a")).to_have_count(9)
    links = page.locator("#group-rows a").evaluate_all("links => links.map((link) => link.href)")
    assert links == [page_of(shop, id) for id in range(1, 10)]


def test_one_members_page_changes_the_keys_settings_locks_and_jobs_of_all_groups(page, steady, store):
    flag, report, lock = steady.name_in(1, "ä & #"), steady.name_in(2, "report"), steady.name_in(2, "import")
    keys = [steady.name_in(group, "shop/size") for group in range(3)]
    record = steady.name_in(1, "tenure:schedule:nightly")
    job = record.removeprefix("tenure:schedule:")
    store.set_many({flag: b"false", report: b"x" * 9000 + b"the end"})
    run_here(store.every("@daily", name=job, take_part=False)(lambda: None))
    sizes = store.settings("shop/", make_dataclass("Sizes", [(key.removeprefix("shop/"), int, 1) for key in keys]))
    store.lock(lock, ttl=ENDLESS_S).acquire().detach()
    page.on("dialog", lambda dialog: dialog.accept())
    unlock(page, page_of(steady, 1))

    page.get_by_role("switch", name=flag).click()
    expect(page.locator("#key-message")).to_have_text(f"{flag} is now true.")
    press(page, "Open", report)
    expect(page.locator("#viewer-text")).to_contain_text("the end")
    page.keyboard.press("Escape")
    for key in keys:
        save(page, key, "7")
        expect(page.locator("#setting-message")).to_have_text(f"{key} was saved.")
    wait_until(lambda: [getattr(sizes, key.removeprefix("shop/")) for key in keys] == [7, 7, 7])
    press(page, "Run now", job)
    picture(page, "groups-whole", "body")
    press(page, "Cancel", job)
    expect(page.locator("#schedule-message")).to_contain_text("was cancelled")
    press(page, "Revoke", lock)
    expect(row_of(page, "lock", lock)).to_contain_text("revoked")
    assert store[flag] == b"true"
    assert store.lock(lock).revoke(store.lock(lock).owner().token, force=True)


def test_every_member_lists_the_keys_of_all_groups_alike(shop, store):
    names = sorted(f"many/{number}" for number in range(120))
    store.set_many(dict.fromkeys(names, b"1"))
    store.set("{a}long", b"x" * 20_000, ex=ENDLESS_S)
    with shop.wire(shop.groups[shop.group_of("a")][0]) as wire:
        wire.run("RPUSH {a}list a b; SADD {a}set a; ZADD {a}zset 2 a 1 b; HSET {a}hash a b; XADD {a}stream * a b")

    def listed(id, **query):
        def complete():
            answer = ask(endpoint_of(shop, id), "/page/keys", query, BEARER)[1]
            return answer.get("missing_groups") == [] and answer

        return [row | {"ttl_ms": bool(row["ttl_ms"])} for row in wait_until(complete)["keys"]]

    members = [ids[0] for ids in shop.groups]
    wait_until(lambda: len((rows := [listed(id, prefix="{a}") for id in members])[0]) == 6 and rows == [rows[0]] * 3)
    for id in members:
        pages = [{"prefix": "many/", "offset": offset} for offset in (0, 50, 100)]
        wait_until(lambda: [row["name"] for query in pages for row in listed(id, **query)] == names)  # noqa: B023
        for kind, text in {"list": "a\nb\n", "set": "a\n", "zset": "b: 1\na: 2\n", "hash": "a: b\n"}.items():
            opened = partial(ask, endpoint_of(shop, id), "/page/value", {"id": f"{{a}}{kind}".encode().hex()})
            wait_until(lambda: opened(BEARER)[1].get("text") == text)  # noqa: B023
            assert opened()[0] == 401


def test_record_outside_its_owners_group_is_listed_and_opened_from_a_third(page, steady, store):
    record = steady.name_in(1, "tenure:schedule:stray")
    store.of(steady.name_in(2))[record] = b"x" * 2000 + b"the end"
    unlock(page, page_of(steady, 1))
    press(page, "Open", record)
    expect(page.locator("#viewer-text")).to_contain_text("the end")


def test_page_says_what_is_missing_while_a_group_hangs(page, shop, store):
    keys = [shop.name_in(group, "order") for group in range(3)]
    flag = shop.name_in(2, "beta")
    store.set_many(dict.fromkeys(keys, b"paid") | {flag: b"false"})
    unlock(page, page_of(shop, 1))
    expect(page.locator("#key-rows tbody tr")).to_have_count(4)
    try:
        for id in shop.groups[2]:
            shop.freeze(id)
        expect(page.locator("#summary .bad h2")).to_have_text("Group 2 has no leader")
        expect(page.locator("#service-missing")).to_contain_text("Group 2 does not answer")
        expect(page.locator("#lock-rows")).to_have_text("No lock is held in the groups that answer.")
        page.get_by_role("switch", name=flag).click()
        expect(page.locator("#key-message")).to_contain_text("nothing was done, because group 2 does not answer")
        expect(page.locator("#key-missing")).to_have_text("Group 2 does not answer, so its keys are missing here.")
        expect(page.locator("#key-rows td:first-child")).to_have_text(sorted(keys[:2]))
        picture(page, "groups-missing", "body")
        wait_until(lambda: ask(endpoint_of(shop, 1), "/health")[0] == 200)
    finally:
        for id in shop.groups[2]:
            shop.resume(id)
    expect(page.locator("#key-rows tbody tr")).to_have_count(4)
    expect(page.locator("#key-missing")).to_be_hidden()


def test_headline_is_the_worst_fact_about_any_group(page, shop, store):
    headline, own, backends = page.locator("#summary h2"), shop.name_in(0, "own"), store._groups.backends
    page.goto(page_of(shop, 1))
    with killed(shop, 9):
        expect(headline).to_have_text("Member 9 is not responding")
        record = shop.name_in(1, "tenure:schedule:nightly")
        store[record] = Record(backends[1].date_ms(), "failed", error="a private detail").encode()
        expect(headline).to_have_text(f"The job {record.removeprefix('tenure:schedule:')} has failed")
        del store[record]
        for group, key in ((1, shop.name_in(1, "private")), (0, own)):
            problems.report(backends[group], "setting_invalid", key.encode(), "a private detail", lasting=True)
            expect(headline).to_have_text("A setting is invalid" if group else "2 settings are invalid")
        assert "private" not in json.dumps(ask(endpoint_of(shop, 1), "/page/group")[1])
        with killed(shop, 8):
            expect(page.locator("#summary .bad h2")).to_have_text("Group 2 has no leader")
    for group, key in ((1, shop.name_in(1, "private")), (0, own)):
        problems.resolve(backends[group], "setting_invalid", key.encode())
    expect(headline).to_have_text("All 3 groups are working")


@pytest.mark.parametrize("by_link", [True, False])
def test_back_after_signing_out_on_another_members_page_shows_no_data(page, shop, store, by_link):
    store["order"] = b"paid"
    unlock(page, page_of(shop, 1))
    expect(row_of(page, "key", "order")).to_be_visible()
    page.reload()
    expect(row_of(page, "key", "order")).to_be_visible()
    if by_link:
        page.get_by_role("link", name="Member 9").click()
    else:
        page.goto(page_of(shop, 9))
    expect(page.locator("#source")).to_contain_text("Served by member 9")
    page.get_by_label("Admin token").click()
    enter(page, TOKEN)
    page.get_by_role("button", name="Forget the token").click()
    page.go_back(wait_until="commit")
    expect(page.locator("#source")).to_contain_text("Served by member 1")
    expect(page.get_by_label("Admin token")).to_be_visible()
    assert (page.evaluate("sessionStorage.length"), "paid" in page.content()) == (0, False)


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
            expect(page.locator("#summary .bad h2")).to_have_text("Group 0 has no leader")
            expect(page.locator("#summary")).to_contain_text("Start a majority of its members")
            picture(page, "groups-member", "body")
        finally:
            for id in shop.groups[0][1:]:
                shop.start(id)
        expect(page.locator("#summary .good h2")).to_have_text("All 3 groups are working")


SERVICE = f"""
import pathlib, sys, time, pydantic, tenure
folder = pathlib.Path("tenure-cluster/members")
password = (folder / "redis.password").read_text().strip()
store = tenure.connect(sys.argv[1], password=password, tls=folder / "authority.crt", timeout={HANG_S})
store.set_many({{"{{b}}/key": b"private", "{{c}}/key": b"private", "{{a}}/key": b"private", "{{a}}/beta": b"false"}})
mail = pydantic.create_model("Mail", key=(pydantic.SecretStr, ...), size=(int, 1))
settings = [store.settings(f"{{{{{{tag}}}}}}/", mail) for tag in "abc"]
with store.lock("{{a}}", ttl=600), store.lock("{{c}}", ttl=600):
    time.sleep({ENDLESS_S})
"""


def test_page_reaches_groups_on_other_machines_with_the_credentials_of_init(browser, tmp_path):
    pytest.importorskip("cryptography")
    pytest.importorskip("pydantic")
    with machines(4, tmp_path) as (*hosts, laptop):
        laptop.run(f"tenure init shop {' '.join(host.address for host in hosts)} --groups 3")
        members = laptop.home / "tenure-cluster/members"
        # Keep one member of each group, each on another machine. The tags b, c and a belong to the groups 0, 1 and 2.
        head, *tables = re.split(r"^(?=\[)", (file := members / "cluster.toml").read_text(), flags=re.MULTILINE)
        kept = "".join(table for table in tables if not re.match(r"\[members\.[^159]", table))
        file.write_text(f"{head}{kept}\nelection_timeout_s = 5\n")  # in [config]; a stall is then no outage
        for host, id in zip(hosts, (1, 5, 9), strict=True):
            host.receive(members)
            host.run("chmod 600 members/*; mkdir -p /var/lib/tenure")
            host.start(f"exec {shlex.join(PATIENT_TENURE)} serve members/cluster.toml --id {id}")
        laptop.run(f"tenure status --wait 60 --url {file}")
        (laptop.home / "program.py").write_text(SERVICE)
        laptop.start(f"exec python program.py {'+'.join(f'{host.address}:{7120 + host.id}' for host in hosts)}")

        with browser_on(laptop, browser) as page:
            page.goto(f"https://{hosts[0].address}:7131/")
            page.get_by_label("Admin token").click()
            enter(page, (members / "admin.token").read_text().strip())
            expect(page.locator("#summary h2")).to_have_text("All 3 groups are working")
            expect(page.locator("#lock-rows td:first-child")).to_have_text(["{a}", "{c}"])
            save(page, "{a}/size", "5")
            expect(page.locator("#setting-message")).to_have_text("{a}/size was saved.")
            page.get_by_role("button", name="Refresh").click()
            for tag in "abc":
                expect(row_of(page, "key", f"{{{tag}}}/key")).to_contain_text("**********")
            expect(row_of(page, "key", "{a}/size")).to_contain_text("5")
            assert "private" not in page.content()

            hosts[2].power_off()
            expect(page.locator("#summary .bad h2")).to_have_text("Group 2 has no leader")
            expect(page.locator("#lock-rows td:first-child")).to_have_text(["{c}"])
            save(page, "{c}/size", "6")
            expect(page.locator("#setting-message")).to_have_text("{c}/size was saved.")

"""The admin page in a browser over HTTPS, behind a proxy, with several groups and on PostgreSQL, and in outages."""

import contextlib
import dataclasses
import os
import re
import shutil
import signal
import socket

import pytest
from tests.harness.certificates import Authority
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_port
from tests.harness.postgresql_server import shared_server
from tests.harness.processes import Process, plain
from tests.harness.product_timeouts import OUTAGE, lengthen
from tests.harness.served_cluster import ServedCluster
from tests.harness.skips import lacking
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import TENURE, environment
from tests.integration.postgresql.sites import Site

import tenure.admin
from tenure._api import problems
from tenure.coordinator import ShardedCoordinator

from .browsing import expect, press, row_of, save, unlock
from .endpoints import BEARER, TOKEN, ask

pytestmark = pytest.mark.uninstrumented

PROXY_CONFIG = """
defaults
    mode http
    timeout connect 1m
    timeout client 1m
    timeout server 1m
    retries 0
    option forwardfor
listen admin
    bind 127.0.0.1:{port}
    http-request deny unless {{ path_beg /ops/tenure/ }}
    http-request replace-path /ops/tenure(/.*) \\1
    server member 127.0.0.1:{target}
"""


@dataclasses.dataclass
class Shop:
    page_size: int = 20

    def __post_init__(self):
        if self.page_size > 100:
            raise ValueError("too many items")


@pytest.fixture(autouse=True)
def _prompt_notices(monkeypatch):
    lengthen(monkeypatch)
    monkeypatch.setattr("tenure._services.settings.catalog.SETTLING_S", 0)


def operate(page, store):
    """Use every kind of request on an unlocked page. `store` is what the service would use."""
    pydantic = pytest.importorskip("pydantic")
    store.set_many({"{shop}/password": b"correct horse", "{shop}/report": b"x" * 2000 + b"the end"})
    shop = store.settings("{shop}/", Shop)
    store.settings("{shop}/", pydantic.create_model("Mail", password=(pydantic.SecretStr, ...)))
    save(page, "{shop}/page_size", "5O")
    expect(page.locator("#editor-error")).to_contain_text("the type is int")
    page.locator("#editor-value").fill("500")
    page.keyboard.press("Enter")
    expect(page.locator("#setting-message")).to_contain_text("the service rejects the change")
    press(page, "Restore the previous value", "{shop}/page_size")
    expect(page.locator("#setting-message")).to_contain_text("has its previous value again")
    assert (store.get("{shop}/page_size"), shop.page_size) == (None, 20)

    page.get_by_role("button", name="Refresh").click()
    expect(row_of(page, "key", "{shop}/password")).to_contain_text("**********")
    press(page, "Open", "{shop}/report")
    expect(page.locator("#viewer-text")).to_contain_text("the end")
    page.keyboard.press("Escape")


@pytest.mark.long
def test_demo_outlives_a_killed_member_whose_page_links_to_the_others(page, tmp_path):
    log = tmp_path / "log"
    with Process([*TENURE, "demo", "--dir", tmp_path], log=log, env=environment()) as demo:
        printed = wait_until(lambda: re.search(r"browser: (http://(\S+)/)  \(or port (\d+), (\d+)\)", log.read_text()))
        page.goto(printed[1])
        expect(page.locator("#members")).to_contain_text(re.compile(r"\d% of [\d,]+ reads in the last minute"))
        os.kill(tenure.admin.ask_status(printed[2], timeout=HANG_S)["pid"], signal.SIGKILL)
        expect(page.locator("#summary h2")).to_have_text("Member 1 does not answer")
        links = page.locator("#summary a")
        expect(links).to_have_text([f"Member {id} at 127.0.0.1:{printed[id + 1]}" for id in (2, 3)])
        wait_until(lambda: "member 1 was stopped from outside" in log.read_text())
        links.first.click()
        expect(page.locator("#source")).to_contain_text("Served by member 2")
        expect(page.locator("#summary")).to_contain_text(re.compile("Member [23] is the leader"))
        demo.stop(signal.SIGINT)
    assert "ok   all members stopped cleanly" in log.read_text()


@pytest.mark.long
def test_messages_of_an_outage_go_when_it_ends(page, monkeypatch, caplog):
    monkeypatch.setattr("tenure.admin.edits.INSPECT_TIMEOUT_S", 0.1)
    with LocalCluster(2, config=OUTAGE) as cluster, tenure.admin.serve(cluster.stores[1], token=TOKEN) as endpoint:
        store = cluster.stores[1]
        store["beta"] = b"true"
        store.settings("shop/", Shop)
        unlock(page, endpoint)
        expect(page.get_by_role("switch")).to_be_visible()
        cluster.kill(2)
        cluster.campaign(1)
        expect(page.locator("#summary")).to_contain_text("cannot reach member 2")
        page.get_by_role("switch").click()
        expect(page.locator("#key-message")).to_contain_text("beta: ")
        wait_until(lambda: "may be out of date" in caplog.text)

        cluster.start(2)
        cluster.elect()
        wait_until(lambda: any("current again" in one.message for one in problems.list_problems(store._backend)))
        assert "current again" not in str(ask(endpoint, "/page/group", headers=BEARER)[1]["problems"])
        expect(page.locator("#summary h2")).to_have_text("The group is working")
        expect(page.locator(".message.bad:not(:empty), li.bad, #summary li")).to_have_count(0)


@pytest.mark.long
def test_page_works_over_https_and_links_to_members_with_https(page, tmp_path):
    authority = Authority(tmp_path / "authority")
    own = authority.issue()
    (token_file := tmp_path / "token").write_text(TOKEN)
    token_file.chmod(0o600)
    files = {
        "certificate_file": own.certificate,
        "key_file": own.key,
        "authority_file": authority.certificate,
        "admin_token_file": str(token_file),
    }
    with ServedCluster(tmp_path, 2, settings=files) as cluster:
        unlock(page, f"https://{cluster.address(1, 'admin')}/")
        expect(page.locator("#members article", has_text="% full")).to_have_count(2)
        link = page.get_by_role("link", name="Member 2")
        expect(link).to_have_attribute("href", f"https://{cluster.address(2, 'admin')}/")
        with tenure.connect(cluster.address(1, "redis"), tls=authority.certificate, timeout=HANG_S) as store:
            operate(page, store)


@pytest.mark.long
def test_page_works_behind_a_proxy_with_a_path_prefix_and_recovers_from_its_errors(page, member, tmp_path):
    haproxy = shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin") or lacking("haproxy is not installed")
    port, target = free_port(), free_port()
    (file := tmp_path / "haproxy.cfg").write_text(PROXY_CONFIG.format(port=port, target=target))
    with Process([haproxy, "-db", "-f", file], log=tmp_path / "haproxy.log", env=plain()):
        wait_until(lambda: socket.create_connection(("127.0.0.1", port)).close() is None, ignoring=(ConnectionError,))
        with tenure.admin.serve(member, f"127.0.0.1:{target}", token=TOKEN), member.lock("import", ttl=600):
            unlock(page, f"http://127.0.0.1:{port}/ops/tenure/")
            operate(page, member)
        expect(page.locator("#summary h2")).to_have_text("Member 1 does not answer")
        page.get_by_role("button", name="Refresh").click()
        expect(page.locator("#key-error")).to_contain_text("the endpoint did not answer (status 503)")
        save(page, "{shop}/page_size", "30")
        expect(page.locator("#editor-error")).to_contain_text("did not answer")
        with tenure.admin.serve(member, f"127.0.0.1:{target}", token=TOKEN):
            expect(page.locator("#summary h2")).to_have_text("The group is working")
            expect(page.locator(".message.bad:not(:empty), .stale")).to_have_text(
                ["{shop}/page_size: the change was not saved."]
            )
            expect(page.locator("#editor-value")).to_have_value("30")


@pytest.mark.long
def test_page_works_with_several_groups(page):
    with LocalCluster(1, groups=3) as cluster, contextlib.ExitStack() as stack:
        store = ShardedCoordinator.over(cluster.engines[1]).kv
        for number in range(60):
            stack.enter_context(store.lock(f"import:{number:02}", ttl=600))
        unlock(page, stack.enter_context(tenure.admin.serve(store, token=TOKEN)))
        operate(page, store.of("{shop}"))
        page.locator("#locks").get_by_role("button", name="Next").click()
        expect(page.locator("#lock-rows td:first-child")).to_have_text([f"import:{number}" for number in range(50, 60)])
        expect(page.locator("#members")).to_contain_text(re.compile(r"% of \d+ reads? in the last minute"))


def test_page_works_on_postgresql_and_recovers_from_an_outage(page):
    pytest.importorskip("psycopg", exc_type=ImportError)
    with contextlib.ExitStack() as stack:
        site = Site(shared_server(), stack)
        network = site.network()
        unlock(page, stack.enter_context(tenure.admin.serve(site.open(network), token=TOKEN)))
        expect(page.locator("#facts")).to_contain_text(site.name)
        operate(page, site.open())
        network.point()
        network.hang_up()
        expect(page.locator("#summary h2")).to_have_text("The store does not answer")
        network.point(site.server.port)
        expect(page.locator("#summary h2")).to_have_text("The store is working")
        expect(page.locator("#facts")).not_to_contain_text("Cause")

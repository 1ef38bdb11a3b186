"""What the admin page says in a browser when members are paused or killed, also on separate hosts."""

import os
import re
import shlex

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.machines import machines
from tests.harness.served_cluster import ServedCluster
from tests.harness.timing import FAILOVER
from tests.harness.waiting import wait_until

import tenure.admin
from tenure.admin.group_view import merge_lapses

from .browsing import browser_on, enter, expect, picture

pytestmark = pytest.mark.uninstrumented

PAUSE_S = 6
WORKER = """
import time, tenure
store = tenure.open(shared=True)
for _ in range(6000):
    try:
        store.get("visits")
    except tenure.errors.TenureError:
        pass
    time.sleep(0.05)
"""


@pytest.mark.long
def test_pause_of_the_followers_is_one_lapse_and_no_clock_warning(page, tmp_path):
    with ServedCluster(tmp_path, config=FAILOVER) as cluster:
        old = cluster.leader_id()
        page.goto(f"http://{cluster.address(old, 'admin')}/")
        expect(page.locator("#members article", has_text="% full")).to_have_count(3)
        for id in cluster.others(old):
            cluster.freeze(id)
        wait_until(lambda: any(lapse["duration_s"] > PAUSE_S for lapse in cluster.status(old)["lapses"]))
        cluster.freeze(old)  # so that another member wins the election
        for id in cluster.others(old):
            cluster.resume(id)
        cluster.leader_id()
        cluster.resume(old)
        expect(page.locator("#members article", has_text="% full")).to_have_count(3)
        lapses = page.locator("#lapses li", has_text=re.compile(f"member {old}.s lease ended"))
        expect(lapses.filter(has_text=re.compile(r"After ([5-9]|\d\d)[\d.]*\ss, member"))).to_have_count(1)
        for _ in range(4):  # updates of the page, which take longer than a difference must last
            page.wait_for_event("response", lambda response: response.url.endswith("/page/group"))
        assert "clock" not in page.locator("#summary").inner_text()


@pytest.mark.parametrize(
    ("holder", "successor", "merged"),
    [((20, 16), (5, 1), (20, 16)), ((20, 15), (21, 2), (21, 2)), ((9, 0.25), (8, 0.125), (8.125, 0.25))],
    ids=["followers paused", "holder paused", "reports of different ages"],
)
def test_merged_lapse_runs_from_the_end_of_one_lease_to_the_start_of_the_next(holder, successor, merged):
    def report(id, cause, times):
        lapse = {"term": 1, "cause": cause, "next_leader": 2, "quorum_reads": 0}
        return {"member_id": id, "lapses": [lapse | {"ago_s": times[0], "duration_s": times[1]}]}

    (lapse,) = merge_lapses([report(1, "no_quorum", holder), report(2, "leader_lost", successor)])
    assert (lapse["ago_s"], lapse["duration_s"]) == merged


@pytest.mark.long
def test_scrolled_page_of_a_killed_leader_says_who_leads_now(page, tmp_path):
    page.set_viewport_size({"width": 1180, "height": 500})
    with ServedCluster(tmp_path, config=FAILOVER) as cluster:
        old = cluster.leader_id()
        page.goto(f"http://{cluster.address(old, 'admin')}/")
        expect(page.locator("#keys")).to_be_visible()
        page.locator("footer").scroll_into_view_if_needed()
        expect(page.locator("#summary")).not_to_be_in_viewport()
        cluster.kill(old)
        expect(page.locator("#summary h2")).to_have_text(f"Member {old} does not answer")
        expect(page.locator("#summary")).to_be_in_viewport(ratio=1)
        expect(page.locator("#summary")).to_contain_text(re.compile(rf"Member [^{old}] is the leader now"))
        expect(page.locator("#members .badge").nth(old - 1)).to_have_text("does not answer")
        if folder := os.environ.get("TENURE_PICTURES"):
            page.screenshot(path=f"{folder}/admin-silent.png", caret="initial")
        for id in cluster.others(old):
            cluster.kill(id)
        expect(page.locator("#summary")).to_contain_text("cannot find out who leads now")
        expect(page.locator("#members .badge", has_text="leader")).to_have_count(0)


@pytest.mark.long
def test_page_of_a_learner_says_that_its_voters_have_died(page):
    with LocalCluster(2) as cluster:
        voter = cluster.leader_id()
        cluster.engines[voter].demote(learner := 3 - voter)
        with tenure.admin.serve(cluster.stores[learner]) as endpoint:
            page.goto(f"http://127.0.0.1:{endpoint.port}/")
            expect(page.locator("#members")).to_contain_text("learner, no vote")
            expect(page.locator("#members")).to_contain_text("up to date")
            cluster.kill(voter)
            expect(page.locator("#summary .bad h2")).to_have_text(f"Member {learner} knows no leader")
            expect(page.locator("#members")).to_contain_text("possibly out of date")
            expect(page.locator("#lease-now")).to_contain_text("No lease")


def test_page_whose_scripts_did_not_load_says_so(page, without_token):
    page.route("**/page/keys.js", lambda request: request.abort(), times=1)
    page.goto(f"http://127.0.0.1:{without_token.port}/")
    expect(notice := page.get_by_text("scripts have not loaded")).to_be_visible()
    picture(page, "unloaded", "body")
    page.reload()
    expect(page.locator("#summary h2")).to_be_visible()
    expect(notice).to_have_count(0)


@pytest.mark.long
def test_page_shows_members_on_separate_hosts_and_outlives_its_own(browser, tmp_path):
    pytest.importorskip("cryptography")
    with machines(4, tmp_path) as (*hosts, laptop):
        laptop.run(f"tenure init shop {' '.join(host.address for host in hosts)} --reads lease")
        members = laptop.home / "tenure-cluster/members"
        for host in hosts:
            host.receive(members)
            host.run("chmod 600 members/*; mkdir -p /var/lib/tenure")
            variables = f"TENURE_URL=members/cluster.toml TENURE_MEMBER_ID={host.id}"
            host.start(f"{variables} exec python -c {shlex.quote(WORKER)}")
        laptop.run("tenure status --wait 60 --url tenure-cluster/members/cluster.toml")

        with browser_on(laptop, browser) as page:
            page.goto(f"https://{hosts[0].address}:7131/")
            expect(page.locator("#members article", has_text="% full")).to_have_count(3)
            followers = page.locator("#members article", has_text="ask the leader")
            expect(followers.filter(has_text=re.compile(r"% of [\d,]+ reads"))).to_have_count(2)
            page.get_by_label("Admin token").click()
            enter(page, (members / "admin.token").read_text().strip())
            expect(page.locator("#keys")).to_be_visible()

            hosts[0].power_off()
            expect(page.locator("#summary")).to_contain_text(re.compile("Member [23] is the leader now"))
            page.locator("#summary a").first.click()
            expect(page.locator("#source")).to_contain_text("Served by member 2")

"""Admin commands, metrics and the admin page on a host with several groups."""

import contextlib
import dataclasses
import json
from collections import Counter

import pytest
from click.testing import CliRunner
from prometheus_client import CollectorRegistry
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.timing import SHORT_PROMISES, STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.services.runs import run_here

import tenure.admin
from tenure._host.python.host_core import CAMPAIGN
from tenure.cli.app import app
from tenure.coordinator import Coordinator, ShardedCoordinator
from tenure.errors import InvalidArgument
from tenure.prometheus import Collector

from .endpoints import BEARER, TOKEN, ask

GROUPS = 7


@pytest.fixture
def hosts():
    with LocalCluster(groups=GROUPS) as cluster, contextlib.ExitStack() as stack:
        cluster.admins = free_addresses(cluster.engines)
        cluster.endpoints = {
            id: stack.enter_context(
                tenure.admin.serve(ShardedCoordinator.over(engine), cluster.admins[id], admins=cluster.admins)
            )
            for id, engine in cluster.engines.items()
        }
        yield cluster


@pytest.fixture
def sharded():
    with LocalCluster(1, groups=4) as cluster:
        yield ShardedCoordinator.over(cluster.engines[1])


def run(*arguments):
    done = CliRunner().invoke(app, [*map(str, arguments), "--timeout", str(min(HANG_S, 60))])
    assert done.exit_code == 0, done.output
    return done.stdout


def leaders(cluster):
    """Counts the groups that each member leads, once all members agree."""

    def agreed():
        views = {tuple(group.leader for group in engine.groups) for engine in cluster.engines.values()}
        return len(views) == 1 and None not in (view := views.pop()) and view

    return Counter(wait_until(agreed))


def registry_of(source):
    registry = CollectorRegistry()
    registry.register(Collector(source))
    return registry


def test_transfer_leader_command_rebalances_and_drains_members(hosts):
    printed = run("transfer-leader", "--spread", "--admin", hosts.admins[3])  # member 3 leads no group
    assert sorted(leaders(hosts).values()) == [2, 2, 3]
    assert "member 2 leads 2 of 7 groups" in printed
    terms = [group.status().term for group in hosts.engines[1].groups]
    run("transfer-leader", "--spread", "--admin", hosts.admins[1])
    assert [group.status().term for group in hosts.engines[1].groups] == terms, "an even spread is left alone"

    for _ in range(2):  # the second run must not move leaders back
        run("transfer-leader", "--admin", hosts.admins[2])
        assert 2 not in leaders(hosts)
        assert [group.try_lease_read() for group in hosts.engines[2].groups] == [None] * GROUPS

    answer = json.loads(run("transfer-leader", 2, "--admin", hosts.admins[2], "--json"))
    assert answer == {"leader": 2, "groups_led": {"2": GROUPS}}
    assert leaders(hosts) == {2: GROUPS}


def test_leader_spreading_skips_stopped_members_and_rejects_invalid_requests(hosts):
    for request in ({"spread": 1}, {"spread": True, "target": 2}, {"target": 9}):
        assert ask(hosts.endpoints[1], "/v1/transfer-leader", request)[0] == 400
    assert leaders(hosts) == {1: GROUPS}
    hosts.stop(3)
    wait_until(lambda: not any(peer.connected for peer in hosts.engines[1].peers() if peer.id == 3))
    run("transfer-leader", "--spread", "--admin", hosts.admins[1])
    assert leaders(hosts) == {1: 4, 2: 3}


def test_status_snapshots_and_metrics_cover_every_group(hosts):
    store = ShardedCoordinator.over(hosts.engines[1]).kv
    for number in range(40):
        store[f"key {number}"] = b""
    assert "each of its 7 groups" in run("snapshot", "--admin", hosts.admins[1])
    for group in hosts.engines[1].groups:
        assert group.status().counters["snapshot_index"] == group.applied_index

    hosts.engines[1].groups[5].transfer_leadership(2)
    assert leaders(hosts) == {1: 6, 2: 1}
    report = ask(hosts.endpoints[1], "/status")[1]
    assert report["keys"] == 40
    assert [group["leader"] for group in report["groups"]] == [1, 1, 1, 1, 1, 2, 1]
    assert report["counters"]["elections_won"] == GROUPS
    assert (5, "transfer") in [(lapse["group"], lapse["cause"]) for lapse in report["lapses"]]
    assert "leads 6/7" in run("status", hosts.admins[1], "--wait", HANG_S)

    sample = registry_of(store).get_sample_value
    assert (sample("tenure_keys"), sample("tenure_reachable")) == (40, 1)
    assert [sample("tenure_group_is_leader", {"group": group}) for group in "456"] == [1, 0, 1]
    assert sample("tenure_write_duration_seconds_count") >= 40
    assert registry_of(hosts.stores[1]).get_sample_value("tenure_keys") == 40


def test_host_is_unhealthy_while_any_group_has_no_leader():
    config = dataclasses.replace(SHORT_PROMISES, election_timeout_s=3600.0)
    with LocalCluster(groups=3, config=config) as cluster:
        cluster.stop_all(graceful=False)
        cluster.start_all()
        cluster.elect(1)
        engine = cluster.engines[1]
        with tenure.admin.serve(cluster.stores[1]) as endpoint:
            status, answer = ask(endpoint, "/health")
            assert (status, answer["notices"][0]["code"]) == (503, "groups_without_leader")
            assert "2 of its 3 groups (1, 2)" in answer["notices"][0]["message"]
            assert CliRunner().invoke(app, ["status", f"127.0.0.1:{endpoint.port}"]).exit_code == 1
            sample = registry_of(ShardedCoordinator.over(engine)).get_sample_value
            assert (sample("tenure_has_leader"), sample("tenure_reachable")) == (0, 0)

            def is_healthy():
                for group in engine.groups:
                    if group.leader is None:
                        group._core.call(CAMPAIGN, None, 0, -1)
                return ask(endpoint, "/health")[0] == 200

            wait_until(is_healthy)


def test_admin_page_lists_each_key_once_and_agrees_with_get(sharded):
    store, first = sharded.kv, sharded.groups[0].kv
    names = sorted(f"flag/{'x' * (number % 3)}{number}" for number in range(130))
    for name in names:
        store[name] = b"true"
    for name in names[::2]:
        first.set_if_absent(name, b"a Redis client's copy")
    store["flag0"] = store["flaf"] = b"beside the prefix"
    with tenure.admin.serve(store, token=TOKEN) as endpoint:
        total = ask(endpoint, "/page/keys", {"prefix": "flag/"}, BEARER)[1]["total"]
        pages = [{"prefix": "flag/", "offset": offset} for offset in range(0, total + 50, 50)]
        rows = [row for page in pages for row in ask(endpoint, "/page/keys", page, BEARER)[1]["keys"]]
        assert [(row["name"], row["value"]) for row in rows] == [(name, "true") for name in names]
        for row in rows[:8]:
            assert ask(endpoint, "/page/flag", {"key": row["flag"]["key"], "expected": "true"}, BEARER)[0] == 200
        assert store.get_many(names[:9]) == [b"false"] * 8 + [b"true"]


def test_admin_page_manages_locks_jobs_and_settings_in_every_group(sharded):
    store = sharded.kv
    name = next(name for name in "abcdefgh" if sharded.group_of(name) is sharded.groups[2])
    assert sharded.group_of("flags/size") is not sharded.groups[2]
    run_here(store.of(name).every("@daily", name="report", take_part=False)(lambda: None))
    flags = sharded.group_of(name).kv.settings("flags/", dataclasses.make_dataclass("Flags", [("size", int, 1)]))
    with tenure.admin.serve(sharded, token=TOKEN) as endpoint, contextlib.ExitStack() as stack:
        for lock in "abcd":
            stack.enter_context(store.lock(lock))
        assert flags.size == 1
        (setting,) = wait_until(lambda: ask(endpoint, "/page/service", {}, BEARER)[1]["settings"])
        service = ask(endpoint, "/page/service", {}, BEARER)[1]
        assert [lock["name"] for lock in service["locks"]] == list("abcd")
        assert ask(endpoint, "/page/run", {"id": service["schedules"][0]["id"]}, BEARER)[0] == 200
        assert ask(endpoint, "/page/setting", {"id": setting["id"], "digest": None, "value": "5"}, BEARER)[0] == 200
        wait_until(lambda: flags.size == 5)


def test_admin_rejects_bare_engines_and_groups_from_different_engines(sharded):
    with LocalCluster(1, config=STABLE) as other:
        apart = ShardedCoordinator([sharded.groups[0], Coordinator(other.engines[1])])
        for take in (tenure.admin.serve, Collector):
            with pytest.raises(InvalidArgument, match="expected all groups of a single engine"):
                take(apart)
            for aio in (sharded.aio, sharded.groups[0].aio):
                with pytest.raises(InvalidArgument, match="pass the coordinator itself"):
                    take(aio)
        with pytest.raises(InvalidArgument, match="wrap an engine in a Coordinator"):
            tenure.admin.serve(other.engines[1])


@pytest.mark.parametrize("paused", [2, 3])
def test_transfer_without_a_target_never_picks_the_contacted_member(hosts, paused):
    for expected in (5 - paused, 1):
        run("transfer-leader", "--admin", hosts.admins[paused])
        assert leaders(hosts) == {expected: GROUPS}

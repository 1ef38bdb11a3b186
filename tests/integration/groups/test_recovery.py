"""Two clusters claim the same group after `tenure recover` or a restore (hazard G13 of design 23)."""

import asyncio
import contextlib
import http.client
import os
import shutil
import sys

import pytest
from botocore.exceptions import ClientError
from tests.harness.group_commands import LONGEST, run
from tests.harness.processes import PACKAGES, Process
from tests.harness.redirections import KEY, is_down
from tests.harness.served_groups import ServedGroups
from tests.harness.timing import SHORT_PROMISES
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.groups.maps import notices_of
from tests.integration.groups.recovery import recover

import tenure
from tenure.engine._directory import replaced_file

OLD, OTHER, NEW = 1, 2, 3  # NEW runs a copy of OLD's directory, at addresses that OLD does not know
# A member stuck with its initial group map, which predates its identity.
STALLED_MEMBER = """
from tenure.cli import main, served_group
served_group.GroupMap.publish_to = lambda self, served: None
main()
"""


def master_port(shop, asked):
    with shop.wire(asked) as wire:
        return wire.call("CLUSTER", "SLOTS")[0][2][1]


def health(shop, id, path, port="admin"):
    with contextlib.closing(http.client.HTTPConnection(shop.address(id, port), timeout=HANG_S)) as connection:
        connection.request("GET", path)
        with connection.getresponse() as response:
            return response.status


def with_successor(shop):
    """Recover a copy of the stopped OLD as NEW, and list both in OTHER's settings."""
    shutil.copytree(shop.folder / str(OLD), shop.folder / str(NEW))
    options = recover(shop, NEW)
    names = ("peer", "admin", "redis", "dynamodb")
    shop.changes = {OLD: {name: shop.address(NEW, name) for name in names} | {"directory": str(shop.folder / str(NEW))}}
    shop.arguments[NEW] = [str(shop.write(shop.folder / "new.toml")), "--id", str(OLD), *options]
    shop.changes = {}
    shop.arguments[OTHER][0] = str(shop.write(shop.folder / "both.toml", [[OLD, NEW], [OTHER]]))


@pytest.mark.long
def test_g13_no_client_returns_to_a_replaced_cluster(tmp_path):
    with ServedGroups(tmp_path, (1, 1), config=SHORT_PROMISES, front_ends=("redis", "dynamodb")) as shop:
        with shop.connect() as store:
            store[KEY] = b"before"
        shop.kill(OLD)
        shop.kill(OTHER)
        with_successor(shop)
        shop.start_all([NEW, OTHER])
        everywhere = shop.addresses([[OLD, NEW], [OTHER]])
        with tenure.connect(everywhere, timeout=HANG_S) as store:
            store[KEY] = b"after"
        wait_until(lambda: replaced_file.read(tmp_path / str(OTHER)), "the other group has recorded the recovery")
        assert master_port(shop, OTHER) == shop.port(NEW, "redis")

        # Only the other group's directory still knows of the recovery.
        shop.kill(NEW)
        shop.kill(OTHER)
        shop.start(OTHER)
        assert master_port(shop, OTHER) == 0
        shop.start(OLD)
        assert "wipe" in wait_until(lambda: notices_of(shop.status(OTHER)).get("group_split"))
        assert master_port(shop, OTHER) == 0
        wait_until(lambda: "group_split" in notices_of(shop.status(OLD)), "the old member has heard of it")
        with shop.wire(OLD) as wire:
            wait_until(lambda: is_down(reply := wire.call("GET", KEY)) and b"wipe" in reply, "the map is published")
        shop.leader_id(among=[OLD])
        assert health(shop, OLD, "/health") == health(shop, OLD, "/health/leader") == 503
        assert health(shop, OLD, "/", "dynamodb") == 503
        with pytest.raises(ClientError, match="has replaced"):
            shop.sdk(OLD).describe_table(TableName=shop.name_in(0, "table"))
        with tenure.connect(everywhere) as store, pytest.raises(tenure.errors.Timeout):
            store.get(KEY, timeout=0.5)

        shop.start(NEW)
        wait_until(lambda: master_port(shop, OTHER) == shop.port(NEW, "redis"))
        with tenure.connect(everywhere, timeout=HANG_S) as store:
            assert store[KEY] == b"after"
        wait_until(lambda: health(shop, NEW, "/health/leader") == health(shop, OTHER, "/health/leader") == 200)
        wait_until(lambda: health(shop, NEW, "/", "dynamodb") == 200)
        assert "wipe" in run("status", shop.address(OTHER, "admin"), *LONGEST, exit_code=1)
        shop.kill(OLD)
        wait_until(lambda: "group_split" not in notices_of(shop.status(OTHER)))


@pytest.mark.long
def test_g13_client_stops_using_a_cluster_once_it_learns_of_the_replacement(tmp_path):
    """The old member stays unaware, because its settings list no other running member."""
    with contextlib.ExitStack() as stack:
        shop = stack.enter_context(
            ServedGroups(tmp_path, (1, 1), config=SHORT_PROMISES, front_ends=("redis", "dynamodb"))
        )
        shop.kill(OLD)
        shop.kill(OTHER)
        with_successor(shop)
        shop.arguments[OLD][0] = str(shop.write(tmp_path / "alone.toml", [[OLD], [4]]))
        shop.start(OLD)
        store = stack.enter_context(tenure.connect(shop.addresses([[OLD, NEW], [OTHER]]), timeout=HANG_S))
        store[KEY] = b"old"

        async def read_twice():
            first = await store.aio.get(KEY)
            shop.start_all([NEW, OTHER])
            wait_until(lambda: replaced_file.read(tmp_path / str(OTHER)))
            store.get(shop.name_in(1))
            return first, await store.aio.get(KEY)

        assert asyncio.run(read_twice()) == (b"old", None)
        assert store.get(KEY) is None
        shop.kill(NEW)
        with pytest.raises(tenure.errors.Timeout):
            store.get(KEY, timeout=0.5)
        with shop.wire(OLD) as wire:
            assert wire.call("GET", KEY) == b"old"


@pytest.mark.long
def test_g13_repeated_recoveries_are_all_recorded_and_a_restore_supersedes_them(tmp_path):
    with ServedGroups(tmp_path, (1, 1), config=SHORT_PROMISES) as shop, shop.connect() as store:
        store[KEY] = b"saved"
        run("backup", tmp_path / "saved", "--admin", shop.address(1, "admin"), *LONGEST)
        shop.kill(1)
        usual = list(shop.arguments[1])
        recover(shop, 1)
        shop.arguments[1] += recover(shop, 1)
        shop.start(1)
        store[KEY] = b"recovered"
        wait_until(lambda: len(replaced_file.read(tmp_path / "2")) == 2)

        shop.kill(1)
        shutil.rmtree(tmp_path / "1")
        run("restore", tmp_path / "saved", tmp_path / "1")  # under the name of the replaced cluster
        shop.arguments[1] = usual
        shop.start(1)
        shop.wait_for_maps()
        assert store[KEY] == b"saved"
        run("status", shop.address(2, "admin"), "--wait", HANG_S, *LONGEST)


@pytest.mark.long
def test_g13_cluster_reusing_a_replaced_identity_is_rejected_until_recovery(tmp_path):
    """With several founders the identity is derived, so the new cluster looks like the replaced one."""

    def found():
        for id in (1, 2):
            shutil.rmtree(tmp_path / str(id), ignore_errors=True)
            run("restore", "--empty", "--after", 1000, shop.file, "--id", id)

    shop = ServedGroups(tmp_path, (2, 1), config=SHORT_PROMISES)
    with contextlib.closing(shop):
        found()
        usual = list(shop.arguments[1])
        shop.arguments[1] += recover(shop, 1)
        shop.start_all([1, 3])
        wait_until(lambda: replaced_file.read(tmp_path / "3"))
        shop.kill(1)
        found()
        shop.arguments[1] = list(usual)
        shop.start(1)
        with shop.wire(1) as wire:
            wait_until(lambda: b"run `tenure recover` on the member" in wire.call("GET", KEY))
        shop.kill(1)
        shop.arguments[1] += recover(shop, 1)
        shop.start(1)
        with shop.connect() as store:
            assert store.increment(KEY) == 1
        wait_until(lambda: shop.leaders_seen_by(3) == [1, 3])


def test_g13_recovered_member_reports_starting_rather_than_replaced(tmp_path):
    with ServedGroups(tmp_path, (1, 1), config=SHORT_PROMISES) as shop:
        shop.kill(1)
        command = [sys.executable, "-c", STALLED_MEMBER, "serve", *shop.arguments[1], *recover(shop, 1)]
        with Process(command, log=tmp_path / "stalled.log", env=os.environ | {"PYTHONPATH": str(PACKAGES)}):

            def reply():
                with contextlib.suppress(ConnectionError), shop.wire(1) as wire:
                    return wire.call("SET", KEY, 1)

            assert wait_until(reply).startswith(b"CLUSTERDOWN this member is starting")


@pytest.mark.long
def test_g13_two_clusters_claiming_one_group_are_reported_and_only_one_is_used(tmp_path):
    shop = ServedGroups(tmp_path, (2, 1), config=SHORT_PROMISES)
    for id in (1, 2):  # each founds group 0 alone
        shop.arguments[id][0] = str(shop.write(tmp_path / f"{id}.toml", [[id], [3]]))
    with contextlib.closing(shop):
        shop.start_all([2, 3])
        wait_until(lambda: shop.leaders_seen_by(3) == [2, 3])
        shop.start(1)
        shop.leader_id(among=[1])
        assert "two clusters" in wait_until(lambda: notices_of(shop.status(3)).get("group_split"))
        with shop.wire(3) as wire:
            assert len(wire.call("CLUSTER", "SLOTS")[0][2:]) == 1
        run("status", shop.address(3, "admin"), *LONGEST, exit_code=1)
        shop.kill(2)
        wait_until(lambda: shop.leaders_seen_by(3) == [1, 3])

        shop.kill(3)  # now no group map lists both clusters
        shop.arguments[3][0] = shop.arguments[1][0]
        shop.start_all([2, 3])
        shown = run("status", shop.address(1, "admin"), shop.address(2, "admin"), *LONGEST, exit_code=1)
        assert "2 clusters claim to be group 0 (member 1; member 2)" in shown

"""`tenure snapshot` with a settings file snapshots every member and reports any failures."""

import json
import re

import pytest
from click.testing import CliRunner
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.served_groups import ServedGroups

import tenure.admin
from tenure.cli.app import app
from tenure.coordinator import ShardedCoordinator

from .hosts import TOKEN, Hosts

UNSET = dict.fromkeys(("TENURE_ADMIN", "TENURE_ADMIN_TOKEN", "TENURE_URL", "TENURE_CA"))


def snapshot(*arguments, **variables):
    """Return the exit code and output lines, with indexes replaced by N."""
    done = CliRunner().invoke(app, ["snapshot", *map(str, arguments), "--timeout", "60"], env=UNSET | variables)
    assert done.exception is None or isinstance(done.exception, SystemExit), repr(done.exception)
    return done.exit_code, re.sub(r"index [1-9][\d,]*", "index N", done.stdout).splitlines()


def taken(*ids, group=None):
    prefix = "" if group is None else f"group {group}: "
    return [f"{prefix}member {id} has a snapshot at index N" for id in ids]


def having_snapshots(hosts):
    return [id for id in (1, 2, 3, 4) if list((hosts.folder / str(id)).glob("snap-*"))]


@pytest.fixture
def hosts(tmp_path):
    with Hosts(tmp_path) as made:
        made.whole()
        yield made


@pytest.mark.long
def test_admin_address_snapshots_one_member_and_settings_file_snapshots_all(hosts):
    file, two = str(hosts.file), hosts.address(2, "admin")
    assert snapshot("--admin", two, "--admin", hosts.address(3, "admin"), TENURE_URL=file) == (0, taken(2))
    for url in (file, "memory://", "$mistyped"):
        assert snapshot(TENURE_ADMIN=two, TENURE_URL=url) == (0, taken(2))
    assert json.loads(snapshot("--json", TENURE_ADMIN=two, TENURE_URL=file)[1][0]).keys() == {"member", "index"}
    assert having_snapshots(hosts) == [2]

    assert snapshot("--url", file, TENURE_ADMIN=two) == (0, taken(1, 2, 3))
    assert having_snapshots(hosts) == [1, 2, 3]
    assert snapshot(TENURE_URL=file) == (0, taken(1, 2, 3))


@pytest.mark.long
def test_down_member_is_reported_and_the_others_still_take_snapshots(hosts):
    hosts.stop(1)
    code, (missed, *others) = snapshot("--url", hosts.file)
    assert (code, others, having_snapshots(hosts)) == (1, taken(2, 3), [2, 3])
    assert missed.startswith(f"member 1 was missed: {hosts.address(1, 'admin')}: ")

    code, (line,) = snapshot("--url", hosts.file, "--json")
    found = [(one["member"], one["admin"], "index" in one, "error" in one) for one in json.loads(line)["members"]]
    assert (code, found) == (1, [(id, hosts.address(id, "admin"), id != 1, id == 1) for id in (1, 2, 3)])

    for id in (2, 3):
        hosts.kill(id)
    code, lines = snapshot("--url", hosts.file)
    assert (code, [line.partition(":")[0] for line in lines]) == (1, ["a member was missed"] * 3)


@pytest.mark.long
def test_snapshot_includes_joined_members_and_skips_removed_members(hosts):
    hosts.join(4)
    leaving = hosts.follower_ids()[0]
    staying = sorted({1, 2, 3, 4} - {leaving})
    hosts.command("members", "remove", str(leaving))
    assert snapshot("--url", hosts.file) == (0, taken(*staying))
    hosts.kill(leaving)
    assert snapshot("--url", hosts.file) == (0, taken(*staying))
    assert having_snapshots(hosts) == staying


@pytest.mark.long
def test_token_is_read_from_the_settings_file_and_a_wrong_token_is_reported(tmp_path):
    with Hosts(tmp_path, token=True) as hosts:
        hosts.whole()
        code, lines = snapshot("--url", hosts.file, TENURE_ADMIN_TOKEN=TOKEN.upper())
        assert (code, having_snapshots(hosts)) == (1, [])
        assert [re.fullmatch(r"member (\d) was missed: .*token.*", line)[1] for line in lines] == ["1", "2", "3"]
        assert snapshot("--url", hosts.file) == (0, taken(1, 2, 3))


def test_snapshot_covers_every_group_in_the_settings_file(tmp_path):
    with ServedGroups(tmp_path, (1, 1, 1)) as shop:
        expected = [line for group in range(3) for line in taken(group + 1, group=group)]
        assert snapshot("--url", shop.file) == (0, expected)
        assert having_snapshots(shop) == [1, 2, 3]
        shop.kill(2)
        code, lines = snapshot("--url", shop.file)
        assert lines.pop(1).startswith("group 1: member 2 was missed: ")
        assert (code, lines) == (1, expected[::2])


def test_snapshot_covers_all_groups_and_reports_a_member_without_an_admin_address(tmp_path):
    with LocalCluster(2, groups=3) as cluster:
        admins = free_addresses([1])
        file = tmp_path / "cluster.toml"
        file.write_text(f'cluster = "test"\n[members.1]\npeer = "127.0.0.1:1"\nadmin = "{admins[1]}"\n')
        with tenure.admin.serve(ShardedCoordinator.over(cluster.engines[1]), admins[1], admins=admins):
            code, (first, second) = snapshot("--url", file)
    assert (code, first) == (1, "member 1 has a snapshot of each of its 3 groups")
    assert second.startswith("member 2 was missed: not reachable at any known admin address: start it, add its address")

"""TTLs of hash fields in imports, exports and backups."""

import pytest
from tests.harness.ports import free_port
from tests.harness.progress_notes import Notes
from tests.harness.timing import STABLE
from tests.harness.waiting import wait_until

import tenure
from tenure.migration import copying
from tenure.migration.report import Report

from .backups import back_up, run
from .imports import copy, follow, saved
from .servers import OTHER_PROGRAMS, Client
from .servers import tenure as command

DATE_MS = 4_000_000_000_123
VALUES = {"small": "v", "large": "v" * 100, "in parts": "v" * 3_000_000}
EXPECTED = {key: [-1, DATE_MS, DATE_MS + 5] for key in VALUES}


def fill(server):
    for key, value in VALUES.items():
        server("HSET", key, "lasts", value, "ends", value, "later", value)
        server("HPEXPIREAT", key, DATE_MS, "FIELDS", 1, "ends")
        server("HPEXPIREAT", key, DATE_MS + 5, "FIELDS", 1, "later")


def dates(server):
    return {key: server("HPEXPIRETIME", key, "FIELDS", 3, "lasts", "ends", "later") for key in VALUES}


@pytest.fixture
def newer(start, request):
    server = start(request.param)
    if not server.knows("HEXPIRE"):
        pytest.skip("this server is older")
    return server


def test_file_import_keeps_field_ttls_unless_asked_to_drop_them(member, tmp_path):
    fill(member)
    file = tmp_path / "dump.rdb"
    assert copying.copy_to_file(member.url, file, notes := Notes(), replace=False, check=True) == Report(3)
    assert copying.NEWER_FILE_WARNING in notes
    member("FLUSHALL")
    assert (copy(file, member), dates(member)) == (Report(3), EXPECTED)
    member("HPERSIST small FIELDS 1 ends")
    assert list(copy(file, member).refused) == ["b'small'"]
    assert copy(file, member, replace=True, drop_field_ttls=True) == Report(3)
    assert dates(member) == {key: [-1] * 3 for key in VALUES}


@pytest.mark.long
def test_export_to_an_older_server_requires_drop_field_ttls(start, member, tmp_path):
    target = start()
    if target.knows("HEXPIRE"):
        pytest.skip("this server is newer")
    member("HSETEX hash EX 7200 FIELDS 1 f v")
    assert copy(member.url, target).refused == {"b'hash'": copying.FIELD_TTLS_ERROR}
    assert target("DBSIZE") == 0
    command("export", "--drop-field-ttls", member.url, target.url)
    assert target("HGET hash f") == b"v"
    command("export", "--drop-field-ttls", member.url, tmp_path / "dump.rdb")
    assert start("redis-server", "--dir", str(tmp_path))("HGET hash f") == b"v"


def test_backup_preserves_field_ttls(cluster, member, tmp_path):
    fill(member)
    back_up(cluster.leader, tmp_path / "backup")
    run("restore", tmp_path / "backup", tmp_path / "restored")
    port = free_port()
    with (
        tenure.open(tmp_path / "restored", cluster="test", redis=f"127.0.0.1:{port}", config=STABLE) as store,
        Client(port) as client,
    ):
        store["led"] = b"yes"
        assert dates(client) == EXPECTED


@pytest.mark.parametrize("newer", OTHER_PROGRAMS, indirect=True)
def test_field_ttls_survive_import_and_export(newer, member):
    fill(newer)
    for origin in (newer.url, saved(newer)):
        member("FLUSHALL")
        assert (copy(origin, member), dates(member)) == (Report(3), EXPECTED)
    member("RESTORE small 0", newer("DUMP small"), "REPLACE")
    newer("FLUSHALL")
    assert (copy(member.url, newer), dates(newer)) == (Report(3), EXPECTED)


@pytest.mark.parametrize("newer", OTHER_PROGRAMS, indirect=True)
def test_redis_loads_field_ttls_from_an_exported_file(newer, start, member, request, tmp_path):
    if "valkey_version" in newer("INFO server"):
        pytest.skip("Valkey has another encoding")
    fill(member)
    copying.copy_to_file(member.url, tmp_path / "dump.rdb", Notes(), replace=False, check=False)
    assert dates(start(request.node.callspec.params["newer"], "--dir", str(tmp_path))) == EXPECTED


@pytest.mark.parametrize("newer", OTHER_PROGRAMS, indirect=True)
def test_field_that_expired_on_a_lagging_target_is_recopied_at_switchover(newer, member):
    newer("HSET hash lasts 1 renewed 2")
    newer("HPEXPIRE hash 4000 FIELDS 1 renewed")

    def renew_while_nothing_is_applied():
        assert newer("HPEXPIREAT hash", DATE_MS, "FIELDS", 1, "renewed") == [1]
        wait_until(lambda: member("HLEN hash") == 1)

    assert follow(newer, member, renew_while_nothing_is_applied) == Report(1)
    assert member("HPEXPIRETIME hash FIELDS 2 lasts renewed") == [-1, DATE_MS]

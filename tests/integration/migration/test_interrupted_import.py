"""An import interrupted before switchover is never mistaken for a complete copy."""

import json

import pytest
from tests.harness.progress_notes import Notes
from tests.harness.waiting import HANG_S, wait_until

from tenure import admin
from tenure.migration.copying import copy_to_file
from tenure.migration.report import MigrationError, Report

from .backups import back_up, run
from .data import assert_equal
from .imports import abandon, copy, follow, saved

CHECKPOINT = "tenure:import:checkpoint"


@pytest.fixture
def source(start, member):
    """A server whose import into `member` was interrupted after it had caught up."""
    source = start()
    source("SET session 1 EX 7200")
    source("SET cart 2 EX 100")  # short enough for the import to suspend it
    abandon(source, member)
    return source


def test_plain_import_overwrites_an_unfinished_import_only_with_replace(source, member):
    with pytest.raises(MigrationError, match=r"has not switched over.*--follow.*--replace"):
        copy(source.url, member)
    assert copy(source.url, member, replace=True) == Report(2)
    assert assert_equal(source, member) == 2


def test_leftover_keys_deleted_from_the_source_are_reported_and_expire(source, member):
    source("DEL cart")
    (listed,) = copy(source.url, member, replace=True, check=False).different
    assert listed.startswith("b'cart'")
    assert 0 < member("TTL cart") <= 100


def test_suspended_ttls_are_detected_even_without_the_checkpoint(source, member):
    member("DEL", CHECKPOINT)
    assert list(copy(source.url, member).refused) == ["b'cart'"]


def test_export_restores_real_ttls_and_reports_the_unfinished_import(source, member, start, tmp_path):
    target = start()
    to_file = copy_to_file(member.url, tmp_path / "out.rdb", Notes(), replace=False, check=True)
    for report in (to_file, copy(member.url, target)):
        (reason,) = report.refused.values()
        assert "has not switched over" in reason
        assert (report.copied, report.different) == (2, [])
    assert_equal(source, target)


def test_source_with_an_unfinished_import_is_reported_as_incomplete(start, member):
    first, second = start(), start()
    first("SET colour green")
    abandon(first, second)
    with pytest.raises(MigrationError, match="finish that import first"):
        follow(second, member)
    assert len(copy(saved(second), member).refused) == 1
    assert member("KEYS *") == [b"colour"]


def test_status_reports_an_unfinished_import_until_switchover(source, member, cluster):
    with admin.serve(cluster.leader) as server:
        address = f"127.0.0.1:{server.port}"

        def codes():
            return [one["code"] for one in admin.client.ask_status(address, timeout=HANG_S)["notices"]]

        wait_until(lambda: "unfinished_import" in codes())
        follow(source, member)
        wait_until(lambda: "unfinished_import" not in codes())


def test_backup_and_restore_warn_about_an_unfinished_import(source, member, cluster, tmp_path):
    assert "has not switched over" in back_up(cluster.leader, tmp_path / "half")
    assert "has not switched over" in run("restore", tmp_path / "half", tmp_path / "restored")
    follow(source, member)
    assert json.loads(back_up(cluster.leader, tmp_path / "whole", "--json"))["unfinished_import"] is False

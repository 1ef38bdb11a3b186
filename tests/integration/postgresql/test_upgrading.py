"""Upgrading the SQL functions of a store from release 01a181e4. `tests/faults` runs both releases together."""

import re
from pathlib import Path

import pytest
from tests.harness import postgresql_operations as operations
from tests.harness.postgresql_server import url_of
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import tenure as command
from tests.integration.postgresql.sites import ENDLESS_S, await_timeout, is_free, token_of

FIRST = Path(__file__).with_name("recorded") / "first.sql"


@pytest.fixture
def first(site):
    """Load the recorded store and open it as a non-owner."""
    site.server.sql("SET ROLE app;" + re.sub("tenure_recorded", site.schema, FIRST.read_text()))
    site.sql(f"CREATE ROLE {site.name} LOGIN; GRANT USAGE ON SCHEMA @ TO {site.name}")
    site.sql(f"GRANT SELECT, INSERT, DELETE ON ALL TABLES IN SCHEMA @ TO {site.name}")
    return site.open(url_of(site.server.port, site.name), failover_pause_s=0)


def is_upgraded(site):
    return bool(site.sql("SELECT FROM pg_proc WHERE oid = '@.exchange_1'::regproc AND prosrc ~ 'revision'"))


@pytest.mark.parametrize("by", ["open", "script"])
def test_non_owner_role_works_with_a_warning_until_the_owner_upgrades(site, caplog, first, by):
    held = first.lock("gate", ttl=ENDLESS_S).acquire(timeout=HANG_S)
    remedy = f"tenure postgresql schema --name {site.name}"
    wait_until(lambda: any(remedy in one.getMessage() for one in (*caplog.get_records("setup"), *caplog.records)))
    assert not is_upgraded(site)
    if by == "script":
        site.server.sql(command("postgresql", "schema", "--name", site.name, timeout=HANG_S).stdout)
    owner = site.open(failover_pause_s=ENDLESS_S)
    assert is_upgraded(site)
    assert is_free(owner, "other"), "an upgrade pauses no lock"
    assert not is_free(owner, "gate")
    assert first.increment("count") == 3
    assert not held.lost.is_set()
    site.sql("ALTER TABLE @.log DROP CONSTRAINT log_pkey")
    await_timeout("no primary key", first.increment, "count", may_be_sent=True)


@pytest.mark.parametrize("restore", [operations.pg_restore, operations.data_after_delete])
def test_a_dump_from_before_the_upgrade_can_be_restored(site, first, restore):
    with restore(site.server, site.schema):
        owner = site.open(failover_pause_s=0)
        lost = token_of(owner, "gate")
        owner.close()
    assert token_of(site.open(failover_pause_s=0), "gate") > lost
    assert is_upgraded(site)
    assert site.sql("SELECT FROM @.pieces WHERE id = -1"), "the next restore needs a marker"

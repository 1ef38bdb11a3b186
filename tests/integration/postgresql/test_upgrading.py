"""A store that release 01a181e4 has made gets the functions of this one. `tests/faults` runs that release beside it."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from tests.harness import postgresql_operations as operations
from tests.harness.postgresql_server import url_of
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import tenure as command
from tests.integration.postgresql.places import ENDLESS_S, await_timeout, is_free, token_of

from tenure._api import commands
from tenure._postgresql.rows import Post

FIRST = Path(__file__).with_name("recorded") / "first.sql"


@pytest.fixture
def first(place):
    """The recorded store, in an epoch of this server."""
    place.server.sql("SET ROLE app;" + re.sub("tenure_recorded", place.schema, FIRST.read_text()))
    place.sql(f"CREATE ROLE {place.name} LOGIN; GRANT USAGE ON SCHEMA @ TO {place.name}")
    place.sql(f"GRANT SELECT, INSERT, DELETE ON ALL TABLES IN SCHEMA @ TO {place.name}")
    return place.open(url_of(place.server.port, place.name), failover_pause_s=0)


def is_upgraded(place):
    return bool(place.sql("SELECT FROM pg_proc WHERE oid = '@.exchange_1'::regproc AND prosrc ~ 'revision'"))


@pytest.mark.parametrize("by", ["open", "script"])
def test_a_lesser_role_works_and_warns_until_the_owner_upgrades(place, caplog, first, by):
    held = first.lock("gate", ttl=ENDLESS_S).acquire(timeout=HANG_S)
    remedy = f"tenure postgresql schema --name {place.name}"
    wait_until(lambda: any(remedy in one.getMessage() for one in (*caplog.get_records("setup"), *caplog.records)))
    assert not is_upgraded(place)
    if by == "script":
        place.server.sql(command("postgresql", "schema", "--name", place.name, timeout=HANG_S).stdout)
    owner = place.open(failover_pause_s=ENDLESS_S)
    assert is_upgraded(place)
    assert is_free(owner, "other"), "an upgrade pauses no lock"
    assert not is_free(owner, "gate")
    assert first.increment("count") == 3
    assert not held.lost.is_set()
    place.sql("ALTER TABLE @.log DROP CONSTRAINT log_pkey")
    await_timeout("no primary key", first.increment, "count", may_be_sent=True)


@pytest.mark.parametrize("restore", [operations.pg_restore, operations.data_after_delete])
def test_a_dump_from_before_the_upgrade_can_be_restored(place, first, restore):
    with restore(place.server, place.schema):
        owner = place.open(failover_pause_s=0)
        lost = token_of(owner, "gate")
        owner.close()
    assert token_of(place.open(failover_pause_s=0), "gate") > lost
    assert is_upgraded(place)
    assert place.sql("SELECT FROM @.pieces WHERE id = -1"), "the next restore needs a marker"


def test_only_posts_that_the_first_release_would_refuse_are_kept_from_it():
    requests = commands.increment("key", 1), commands.mark_evictable(1, b"NO")
    assert [Post(1, 2, 3, 4, 5, one).encode()[:2] for one in requests] == [b"\0\1", b"\0\2"]

"""Instances that run while their database is restored."""

from __future__ import annotations

import pytest
from tests.integration.postgresql.places import await_timeout

pytest.importorskip("psycopg")

from tenure._postgresql.tables import script


@pytest.mark.parametrize("is_upgraded", [False, True], ids=["new", "upgraded"])
def test_no_append_wins_until_the_log_has_its_primary_key(place, is_upgraded):
    stores = [place.open(), place.open()]
    if is_upgraded:
        place.rewrite("exchange_1", "ON CONFLICT (n)", "ON CONFLICT")
        place.server.sql(script(place.name))
    assert stores[0].increment("invoice") == 1
    place.sql("ALTER TABLE @.log DROP CONSTRAINT log_pkey")  # pg_restore adds keys last
    for store in stores:
        await_timeout("no primary key", store.increment, "invoice", may_be_sent=True)
    place.sql("ALTER TABLE @.log ADD PRIMARY KEY (n)")
    assert [store.increment("invoice") for store in stores] == [2, 3]

"""Bugs that each remove one rule of transactions over groups."""

from tests.virtual_time.driver.planted.planting import instead_of

from tenure._api import spans
from tenure._api.spanning_state import GroupReads
from tenure.engine._runtime.resolver import Resolver


@instead_of(spans.Part, "unclaimed_reads")
def check_only_written_groups(unclaimed_reads, part):
    return None


@instead_of(GroupReads, "first_claimed")
def read_past_claims(first_claimed, group, keys, ranges):
    return None


@instead_of(Resolver, "_sweep")
async def keep_decisions(sweep, resolver, number, decisions):
    pass

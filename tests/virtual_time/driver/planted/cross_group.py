"""Bugs that each remove one rule of transactions over groups."""

from tests.virtual_time.driver.planted.planting import at_start, instead_of

from tenure._api.cross_group import two_phase_commit
from tenure._api.cross_group.state import GroupReads
from tenure._remote import attempts
from tenure.engine._runtime.resolver import Resolver


@instead_of(two_phase_commit.Part, "unclaimed_reads")
def check_only_written_groups(unclaimed_reads, part):
    return None


@instead_of(GroupReads, "first_claimed")
def read_past_claims(first_claimed, group, keys, ranges):
    return None


@instead_of(Resolver, "_sweep")
async def keep_decisions(sweep, resolver, number, decisions):
    pass


@instead_of(two_phase_commit.Attempt, "__init__")
def ignore_where_commits_meet(initialize, attempt, groups, *rest):
    groups.contended = None
    initialize(attempt, groups, *rest)


@instead_of(attempts, "mark_as_patient")
def poll_at_claims(mark_as_patient, read):
    return read


@at_start
def trust_silent_groups():
    two_phase_commit.PROBE_AFTER_S = 1000

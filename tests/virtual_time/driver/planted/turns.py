"""Bugs that each remove one rule of the turns that transactions take."""

from tests.virtual_time.driver.planted.planting import instead_of

from tenure._api import commits
from tenure._api.turns import SHORTEST_S, Turn


@instead_of(Turn, "take")
def take_no_turn(take, turn, deadline):
    pass


@instead_of(Turn, "record_conflict")
def cover_no_reads(record_conflict, turn, backend, reads, *rest):
    record_conflict(turn, backend, reads._replace(ranges=[], listed=[]), *rest)


@instead_of(Turn, "take")
def keep_turns_short(take, turn, deadline):
    turn._length_s = SHORTEST_S
    take(turn, deadline)


@instead_of(commits, "proofs")
def commit_without_the_turn(proofs, required, turn):
    return proofs(required, None)

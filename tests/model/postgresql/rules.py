"""The model's constants, in seconds, and the rules that can be switched off."""

from typing import NamedTuple

DRIFT = 1 / 8  # maximum drift of a lease clock
LEASE = 1.0  # prefix lease duration
TTL = 2.0  # applies to the lock and to expiring values
SLACK, MAX_SLACK = 0.25, 5.0  # how far a row's time may lag the database clock
STEP = 0.25  # largest database clock step that goes undetected
RECENT = 1.0  # an instance idle for longer is treated as new
POST = 1.5  # lifetime of a post
TIMEOUT = 3.0  # request timeout


class Rule(NamedTuple):
    """A rule, and the fault that the checker must find without it."""

    says: str
    fault: str


RULES = {
    "hash": Rule("A statement names the hash of the instance's last row.", "two histories"),
    "predecessor": Rule("An append needs the row before it, which may have been cut off.", "two histories"),
    "answered": Rule("A post is skipped if a row has answered it.", "twice"),
    "all_rows_seen": Rule("A post is skipped if this copy has not seen all rows since its owner's last.", "twice"),
    "post_ends": Rule("No row after a post's end evaluates it.", "late"),
    "refusal_by_row": Rule("Only a row refuses a request that may have reached the database.", "after a refusal"),
    "timeout_by_row": Rule("Only a row gives such a request a timeout.", "after a refusal"),
    "refusal_confirmed": Rule("Any other refusal holds only if the next statement finds no new row.", "stale refusal"),
    "slack": Rule("The database refuses a row whose time lags its clock by more than the slack.", "early end"),
    "longer_by_slack": Rule("Locks and TTLs last longer by the row's slack.", "early end"),
    "step": Rule("A running instance answers a step of the database's clock with a new skew.", "early end"),
    "step_when_new": Rule("A new instance compares the database's clock with the wall clocks.", "early end"),
    "never_catch_up": Rule("The time that a step back has cost is never made up for.", "early end"),
    "age_from_sending": Rule("A copy's age counts from before its statement was sent.", "stale read"),
    "age_by_wall": Rule("An age is the larger of those by the lease clock and the wall clock.", "stale read"),
    "hold_from_before": Rule("A holder counts from its last statement that did not find the grant.", "early end"),
    "own_statement": Rule("A read needs a statement that was sent after it began.", "stale read"),
    "only_if_leased": Rule("A read uses memory only if its state says that the prefix is leased.", "stale read"),
    "wait": Rule("A write waits until the prefix has been closing for a lease's length.", "stale read"),
    "wait_for_drift": Rule("That wait allows for a fast clock.", "stale read"),
    "wait_from_seeing": Rule("It counts from when the instance saw the closing row committed.", "stale read"),
    "wait_for_latest": Rule("It begins again with each closing row.", "stale read"),
    "witness_has_seen": Rule("Others count from a row whose author read the clock after seeing that.", "stale read"),
    "witness_margin": Rule("That count allows for a step of the clock that passes unnoticed.", "stale read"),
    "no_lease_with_ttl": Rule("A prefix with a TTL in it is not leased.", "stale read"),
    "restore_is_seen": Rule("A restore changes the server's identity, although the server runs on.", "token"),
    "last_row_seen": Rule("While an epoch is due, only a copy that has not gone back answers reads.", "went back"),
    "epoch_closes": Rule("An epoch closes the prefix, which lost rows may have leased.", "stale read"),
    "epoch_jumps": Rule("With an epoch, versions jump to the database's clock.", "token"),
    "clock_first": Rule("They jump 2^32 above the last known version only if the clock is below it.", "token"),
    "first_lock_jumps": Rule("Before a process asks for a lock, versions jump to the clock at its start.", "token"),
    "epoch_pauses": Rule("After a failover, no lock is granted for the length of a TTL.", "early end"),
}
NOT_REACHED = {"witness_margin", "longer_by_slack", "never_catch_up"}  # no schedule has failed without these

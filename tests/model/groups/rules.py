"""The rules of transactions over groups. Each can be disabled, and names the scenario that then fails."""

from typing import NamedTuple


class Rule(NamedTuple):
    says: str
    scenario: str
    fault: str = "order"


RULES = {
    # Claims
    "read_waits": Rule("A read waits for a claim.", "single_reads"),
    "undecided_waits": Rule("A read waits even if the claim's transaction is undecided.", "overtaken"),
    "write_waits": Rule("A write waits for a claim.", "single_writes"),
    "commit_waits": Rule("A transaction within one group waits for a claim.", "local_transaction"),
    # Reading at one instant
    "new_group_validates": Rule("After the first read in a group, the other groups are validated again.", "audit"),
    "later_read_validates": Rule("A later read in a group must be untouched since the first.", "later_read"),
    "validation_sees_claims": Rule("A validation fails at another transaction's claim.", "audit"),
    "validation_sees_journal": Rule("A validation does not pass if an absent key has come and gone.", "came_and_went"),
    "whole_round": Rule("After a read set has advanced, every group is validated again.", "came_and_went"),
    # Committing
    "prepare_checks": Rule("PREPARE checks its group's reads.", "single_writes"),
    "prepare_sees_claims": Rule("PREPARE is refused at another transaction's claim.", "blind_rivals"),
    "decide_sees_claims": Rule("DECIDE is refused at another transaction's claim.", "decider_claimed"),
    "validation_follows_prepares": Rule(
        "Unclaimed reads are validated after every PREPARE was answered.", "write_skew"
    ),
    "short_form": Rule("The decider skips PREPARE only if all reads elsewhere are claimed.", "overtaken"),
    "all_prepared": Rule("DECIDE is sent only after every PREPARE has succeeded.", "single_reads"),
    "unknown_is_resolved": Rule("After an unanswered DECIDE, a client ends its parts as RESOLVE says.", "single_reads"),
    "resolve_is_no_outcome": Rule("A client never learns its outcome from RESOLVE.", "single_reads"),
    "once": Rule("A copy of a request has no effect, even if the request was refused.", "blind_write"),
    "new_id": Rule("Each attempt has a new id.", "second_attempt"),
    # The resolver
    "decider_is_asked": Rule("The resolver ends a part only as its decider says.", "single_reads"),
    "horizon": Rule("DECIDE is refused once RESOLVE has answered that it did not commit.", "single_reads"),
    "decision_is_kept": Rule("A decision is kept while any part is prepared.", "single_reads"),
    "decisions_first": Rule("Decisions are listed before parts.", "single_reads"),
    # Ranges
    "range_sees_claims": Rule("A range includes the claims on keys that do not exist yet.", "phantom"),
    "range_sees_journal": Rule(
        "The validation of a range notices a key that has come and gone.", "range_came_and_went"
    ),
    "range_is_unclaimed": Rule("A range is validated again even if all of its keys are written.", "range_emptied"),
    # TTLs
    "expiry_skips_claims": Rule("A claimed key neither expires nor is evicted.", "expiry"),
    "finish_keeps_ttl": Rule("FINISH keeps a TTL that ran out under its claim.", "expiry"),
    # Backups
    "backup_refuses": Rule("PREPARE is refused while the backup lock is held.", "backup_beside_a_transfer"),
    "backup_drains": Rule("A backup waits until a group has no claims.", "backup_beside_a_transfer"),
    "backup_drains_all": Rule(
        "No snapshot begins before every group is locked and free of claims.", "backup_beside_a_transfer"
    ),
    "backup_checks_lock": Rule(
        "A backup counts only if its locks outlasted the start of all snapshots.", "backup_beside_a_transfer"
    ),
    # Turns and the brake
    "prepare_obeys_turns": Rule("PREPARE is refused at an older turn.", "holder_wins", "lost"),
    "decide_obeys_turns": Rule("A DECIDE that carries writes is refused at an older turn.", "holder_wins", "lost"),
    "cover_has_writes": Rule("A turn also covers the keys that are only written.", "blind_holder_wins", "lost"),
    "prepare_keeps_turn": Rule("PREPARE does not release its turn.", "validating_holder_wins", "lost"),
    "readers_obey_turns": Rule("A part with reads obeys an ordinary turn too.", "ordinary_holder_wins", "lost"),
    "own_names": Rule("Each turn is named after one of its keys.", "independent_turns", "stuck"),
    "gives_way": Rule("After BUSY in a group, the turns in higher groups are taken again.", "crossed_turns", "stuck"),
    "ascending": Rule("Turns are taken in the order of their groups.", "rival_turns", "stuck"),
    "written_groups": Rule(
        "A turn is also taken in a group that is only written.", "holder_of_a_written_group", "lost"
    ),
    "retake_all": Rule("Turns are released before the turn of another group is added.", "growing_turns", "stuck"),
    "decide_never_waits": Rule("DECIDE is refused at a turn, and does not wait.", "holder_and_rival", "stuck"),
    "validation_never_waits": Rule(
        "A commit's validation fails at a claim, and does not wait.", "persistent_skew", "stuck"
    ),
    "finish_passes_turns": Rule("FINISH passes every turn.", "holder_and_rival", "stuck"),
    "finish_passes_brake": Rule("FINISH and DECIDE pass the brake.", "flush_beside_turns", "stuck"),
    "brake_ends": Rule(
        "A command brakes only while it waits for claims, and not for a turn.", "flush_beside_turns", "stuck"
    ),
}

disabled: str | None = None


def holds(name: str) -> bool:
    """Whether the rule is enabled."""
    assert name in RULES, name
    return name != disabled

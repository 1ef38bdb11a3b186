"""Each check of the driver fails when the bug that it looks for is planted."""

import ast
import dataclasses
from pathlib import Path

import pytest
from tests.virtual_time.cases import Case
from tests.virtual_time.summary import explain

pytestmark = pytest.mark.long  # these check the simulation, and not the store

DRIVER = Path(__file__).with_name("driver")
# A seed also chooses the size of the group and its settings, and a bug may need certain ones. So several are tried.
SEEDS = range(40)


def calm(workload, deployment="open"):
    return Case("random", only=f"{deployment},{workload}", faults="none")


def procedure(scenario, fault="kill", step=0):
    return Case("steps", series=f"{scenario}/{fault}", step=step)


def scene(names):
    return Case("bystanders", only=names)


def episode(name):
    return Case("replacements", only=name, faults="none")


# The check, a bug in driver/planted, and the run in which to plant it.
PLANTED_BUGS = [
    ("a write took effect twice", "write_twice", calm("Appends")),
    ("an acknowledged write is lost", "drop_writes", calm("Appends")),
    ("a refused write took effect", "refuse_after_writing", calm("Appends")),
    ("a write got the wrong reply", "reply_with_wrong_length", calm("Appends")),
    ("the history is not linearizable", "lose_values_at_random", calm("Registers")),
    ("a value is older than max_age", "read_zero", calm("BoundedAges")),
    ("a member went back in time", "read_zero", calm("BoundedAges")),
    ("a key expired early", "lose_values_at_random", calm("Expiries")),
    ("an expired key came back", "lose_values_at_random", calm("Expiries")),
    ("a key outlives its TTL", "ignore_ttl", calm("Expiries")),
    ("a value is damaged", "truncate_values", calm("LargeValues")),
    ("a read sees part of a transaction", "read_keys_at_different_times", calm("Bank")),
    ("a replicated class gave a stale result", "read_initial_state", calm("Commands", "class")),
    ("a failed command was not rolled back", "skip_rollback", calm("Commands", "class")),
    ("equal members have raised an alarm", "draw_digests", calm("Commands", "class")),
    ("a repair has destroyed what callers were told", "count_all_votes_alike", Case("deployments")),
    ("the members' states differ", "never_repair", calm("Differences", "class")),
    ("a job was handed out twice, or not moved", "pop_without_removing", calm("Queues")),
    ("a job was popped for no client", "reply_null_to_pops", calm("Queues")),
    ("a pipeline was reordered", "reverse_pipelines", calm("Queues")),
    ("a pipeline's read misses an earlier write", "read_before_pipelined_writes", calm("Pipelines")),
    ("a pipeline's read sees a later write", "read_after_pipelined_writes", calm("Pipelines")),
    ("a tracking client stays stale", "send_no_invalidations", calm("Tracking")),
    ("a transaction starves", "take_no_turn", calm("Turns")),
    ("a transaction starves", "cover_no_reads", calm("Turns")),
    ("a transaction starves", "keep_turns_short", calm("Turns")),
    ("a transaction starves", "commit_without_the_turn", calm("Turns")),
    ("a bystander waits", "make_every_turn_exclusive", scene("plain_write")),
    ("a bystander waits", "make_every_turn_exclusive", scene("compare_and_set")),
    ("a bystander waits", "wait_on_the_shared_link", scene("limit_on_the_same_link")),
    ("a bystander waits", "inherit_every_turn", scene("block_after_a_conflict")),
    ("a bystander waits", "share_one_turn", scene("served,transaction_on_other_keys")),
    ("a bystander waits", "ignore_where_commits_meet", scene("popular_key")),
    ("a bystander waits", "trust_silent_groups", scene("group_that_is_down")),
    ("a call fails because of contention", "poll_at_claims", scene("served,read_of_many_keys")),
    ("a transaction that cannot win holds back writers", "never_rest", scene("run_that_cannot_win")),
    ("transactions over groups are not serializable", "check_only_written_groups", calm("Duties", "groups")),
    (
        "a read misses a transaction over groups",
        "read_past_claims",
        Case("random", only="groups,Twins,interrupt_commit"),
    ),
    ("a transaction over groups leaves something behind", "keep_decisions", calm("Transfers", "groups")),
    ("too many holders at once", "grant_every_lock", calm("Locks")),
    ("too many holders at once", "count_no_permits", calm("Semaphores")),
    ("a token is held after a higher one", "grant_every_lock", calm("Locks")),
    ("a lock stays held without a holder", "never_release", calm("Locks")),
    ("a former holder has committed", "check_locks_only_in_the_client", calm("FencedCommits")),
    ("a former holder has committed", "check_locks_only_in_the_client", calm("Tickets")),
    ("a stale ticket was renewed", "renew_any_ticket", calm("Tickets")),
    ("an ephemeral key lacks its holder's value", "publish_nothing", calm("EphemeralKeys")),
    ("an ephemeral key outlives its holder", "keep_renewing", calm("EphemeralKeys")),
    ("a watch is stuck", "stop_watching", calm("Watches")),
    ("a watch skips or repeats a change", "skip_changes", calm("Watches")),
    ("a change has different versions", "invent_versions", calm("Watches")),
    ("a watch skips or repeats a change", "pass_queued_changes", Case("mirrors", only="Mirrors", faults="none")),
    ("a mirror differs from the store", "drop_deletions", Case("mirrors", only="Mirrors", faults="none")),
    ("a watch skips or repeats a change", "resume_at_any_cursor", Case("mirrors", only="groups,Mirrors")),
    ("a fresh cursor is refused", "forget_first_group", calm("Mirrors", "groups")),
    ("settings show half of a transaction", "read_groups_apart", Case("mirrors", only="served,Triplets")),
    ("a read is older than what was seen before it", "use_whole_leases", Case("leases", faults="none")),
    ("a read is older than what was seen before it", "keep_values_in_a_new_period", Case("leases", faults="none")),
    ("a read shows half a transaction", "miss_the_last_key", Case("leases", faults="none")),
    ("a counter differs from its increments", "count_an_increment_twice", Case("leases", faults="none")),
    ("a reader mixes two states", "trust_lost_pins", Case("pins")),
    ("a reader sees a key that had expired before it began", "read_at_the_logged_time", Case("pins", faults="none")),
    ("a setting went back", "show_random_settings", calm("Settings")),
    ("a setting stays stale", "freeze_settings", calm("Settings")),
    ("an invalidated result was used", "ignore_invalidation", calm("Caches")),
    ("a rate limit is exceeded", "allow_everything", calm("Limits")),
    ("a job ran twice", "run_jobs_twice", calm("Schedules")),
    ("a schedule has stopped", "never_run_jobs", calm("Schedules")),
    ("a call outlasts its timeout", "return_late", calm("Appends")),
    ("a call never ends", "never_return", calm("Appends")),
    ("unexpected exception", "raise_key_error", calm("Appends")),
    ("a call fails long after the faults", "always_time_out", calm("Appends")),
    ("a call fails because of another machine's fault", "always_time_out", calm("Appends")),
    ("an operator's call never ends", "hang_in_snapshot", Case("random", only="open,Schedules,take_snapshot")),
    ("an operation never succeeds", "refuse_snapshots", procedure("take_snapshot-open-1")),
    (
        "a membership change or a restart never ends",
        "refuse_removals",
        Case("random", only="open,Bursts,move_member"),
    ),
    ("opening fails without a reason", "fail_first_open", procedure("found-open-1")),
    ("opening fails with the wrong error", "blame_the_arguments", procedure("found-open-1", "allocation", 1)),
    ("a member with an intact disk was replaced", "delete_data_on_first_restart", procedure("restart-open-3")),
    ("a member has failed without a fault", "fail_the_member", calm("Appends")),
    ("the group does not recover", "never_reach_first_member", procedure("found-open-2")),
    ("a log is not compacted", "never_compact", calm("Appends")),
    ("the members' states differ", "diverge", procedure("found-open-2")),
    ("a member fails with the wrong cause", "blame_the_state_machine", procedure("serve-open-3", "disk_error", 1)),
    ("a backup is damaged", "overwrite_backup_in_place", procedure("save_backup-open-1", "disk_full", 1)),
    ("a version can be issued again", "restore_without_a_break", procedure("start_restored-open-1")),
    ("a version can be issued again", "recover_without_a_break", procedure("recover-open-1")),
    ("a thread has died", "crash_a_thread", procedure("found-open-1")),
    ("a background task has died", "crash_a_task", procedure("found-open-1")),
    ("threads outlive close", "leak_a_thread", calm("Appends")),
    ("resources are never released", "leak_a_socket", procedure("found-open-1")),
    ("only a garbage collection releases resources", "leave_a_socket_in_a_cycle", procedure("found-open-1")),
    ("close never ends", "hang_in_close", procedure("close-open-1")),
    ("a voter that no process claimed is removed", "remove_unclaimed_voter", episode("lost_disk")),
    ("a running voter is removed", "remove_running_voter", episode("stray_beside_member")),
    ("a voter is removed while its id is reserved", "ignore_reservations", episode("stray_beside_member")),
    ("two directories act as one voter", "let_new_disk_vote_under_old_id", episode("lost_disk")),
    ("a voter stays missing", "never_replace", episode("lost_disk")),
    ("a voter stays missing", "never_replace", episode("old_machine_runs_again")),
    ("a learner is left over", "leave_a_learner", episode("lost_disk")),
    ("a replacement is slow although no id is reserved", "replace_slowly", episode("lost_disk")),
    ("the groups' members differ", "drop_a_voter_from_first_group", episode("lost_disk")),
    ("an acknowledged write is lost", "acknowledge_without_writing", episode("lost_disk")),
]


@pytest.mark.parametrize(("check", "bug", "case"), PLANTED_BUGS, ids=[bug for _, bug, _ in PLANTED_BUGS])
def test_check_finds_planted_bug(simulation, check, bug, case):
    for seed in SEEDS:
        result = simulation.run(dataclasses.replace(case, seed=seed, plant=bug))
        if check in [violation.check for violation in result.violations]:
            return
    pytest.fail(f"no run has reported that {check}; the last one:\n{explain(result)}")


def test_every_check_has_a_planted_bug():
    checks = set()
    for path in DRIVER.rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Call) and ast.unparse(node.func) == "violation":
                checks.add(ast.literal_eval(node.args[0]))
    assert checks == {check for check, _, _ in PLANTED_BUGS}

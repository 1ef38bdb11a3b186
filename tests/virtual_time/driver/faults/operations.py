"""What operators do to a running group, and their mistakes."""

import time

from tests.virtual_time.driver.faults import clocks, network, processes


def id_at(membership, machine) -> int:
    """Return a machine's current id, which differs from its settings after a replacement."""
    return next(member.id for member in membership.members if member.address == machine.address)


def repeat_until_done(run, fallback, method: str, *arguments, is_done) -> None:
    """Repeat a membership change until it succeeds, or until `is_done(membership)` shows that it has taken effect."""
    while not (run.leader() or fallback).operate(method, *arguments):
        membership = run.membership()
        if membership and is_done(membership):
            return
        time.sleep(0.5)


def transfer_leadership(run, victim, choices):
    (run.leader() or victim).operate("transfer_leadership")


def take_snapshot(run, victim, choices):
    victim.operate("take_snapshot")


def demote(run, victim, choices):
    """Make the victim a learner, and later a voter again."""
    if run.voter_count == 1 or not (before := run.begin_membership_change()):
        return
    id = id_at(before, victim)
    (run.leader() or victim).operate("demote", id)
    time.sleep(choices.duration_s())
    # A demotion with an unknown outcome may still take effect while there are faults.
    repeat_until_done(run, victim, "promote", id, is_done=lambda membership: run.is_healed and id in membership.voters)
    run.voters_before_change = None


def lose_disk(run, victim, choices):
    if run.voter_count > 2 and run.begin_membership_change():
        victim.lose_disk()
        time.sleep(choices.duration_s())
        run.start_if_down(victim)
        processes.maybe_interrupt(run, victim, choices)


def move_member(run, victim, choices):
    """Add a member on a new machine, and then remove the victim."""
    if not (before := run.begin_membership_change()):
        return
    old_id = id_at(before, victim)
    new = run.add_member()
    processes.maybe_interrupt(run, new, choices)
    repeat_until_done(
        run, victim, "add_voter", new.member_id, new.address, is_done=lambda after: new.member_id in after.voters
    )
    repeat_until_done(run, victim, "remove", old_id, is_done=lambda after: after.member(old_id) is None)
    time.sleep(choices.duration_s())
    run.retire(victim)


def change_address(run, victim, choices):
    """Move the victim's directory to another machine. Only that machine's settings have the new address."""
    if run.voter_count > 1 and run.begin_membership_change():
        run.retire(victim)
        time.sleep(choices.duration_s())
        moved = run.add_member(moved_from=victim)
        run.voters_before_change = None
        processes.maybe_interrupt(run, moved, choices)


def copy_id(run, victim, choices):
    """Start an empty machine with the id of a running member. That member must keep its place."""
    if run.deployment == "groups" or not run.is_gentle or not run.begin_membership_change():
        return
    stray = run.add_stray(victim)
    time.sleep(choices.duration_s() + 3)
    if choices.random() < 0.5:
        choices.choice([processes.restart, processes.kill, network.isolate, clocks.pause])(run, victim, choices)
        time.sleep(8)
    stray.kill()
    run.voters_before_change = None

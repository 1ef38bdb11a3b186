"""Bugs in the replacement of lost disks."""

import dataclasses
import shutil
import time

from tests.virtual_time.driver import threads, world
from tests.virtual_time.driver.faults.network import cut_links
from tests.virtual_time.driver.planted.planting import instead_of
from tests.virtual_time.driver.replacements.history import History
from tests.virtual_time.driver.replacements.machine import Machine

import tenure
from tenure.engine import NativeEngine
from tenure.store import Store


def keep_removing(history: History, should_remove) -> None:
    """Make the leader remove each voter for whose machine `should_remove` is true."""

    def remove(id: int) -> None:
        history.at_leader(lambda engine, _: engine.remove(id, timeout=2))

    while True:
        time.sleep(0.1)
        for machine in list(history.machines):
            if machine.disk.member_id in history.log.voters and should_remove(machine):
                remove(machine.disk.member_id)


@instead_of(History, "found_group")
def remove_unclaimed_voter(found_group, history):
    found_group(history)
    history.at_leader(lambda engine, _: engine.remove(history.log.voters[-1], timeout=5))
    time.sleep(1)


@instead_of(History, "found_group")
def remove_running_voter(found_group, history):
    def is_running_beside_rival(machine: Machine) -> bool:
        return machine.reachable_for_s() > 6 and bool(history.rules.claimants[machine.disk.member_id])

    found_group(history)
    threads.in_background(keep_removing, history, is_running_beside_rival)


@instead_of(History, "found_group")
def ignore_reservations(found_group, history):
    def is_down_and_reserved(machine: Machine) -> bool:
        return not machine.is_on and machine.disk in history.rules.reserved_disks

    found_group(history)
    threads.in_background(keep_removing, history, is_down_and_reserved)


@instead_of(History, "found_group")
def leave_a_learner(found_group, history):
    found_group(history)
    history.at_leader(lambda engine, _: engine.add_learner(99, "127.0.0.15:7101", timeout=5))


@instead_of(shutil, "rmtree")
def let_new_disk_vote_under_old_id(rmtree, path, **options):
    """The driver takes the directory for a new one."""


@instead_of(tenure, "Config")
def never_replace(config, **settings):
    return config(**settings, replace_lost_members=False)


@instead_of(Machine, "wipe")
def replace_slowly(wipe, machine):
    wipe(machine)
    incoming = [(sender, machine.number) for sender in range(1, world.NODES) if sender != machine.number]
    threads.in_background(cut_links, incoming, 100)


@instead_of(NativeEngine, "configuration")
def drop_a_voter_from_first_group(configuration, engine, **options):
    membership = configuration(engine, **options)
    return dataclasses.replace(membership, voters=membership.voters[1:])


@instead_of(Store, "set")
def acknowledge_without_writing(set_key, store, key, value, **options):
    if value:  # the ballast
        set_key(store, key, value, **options)

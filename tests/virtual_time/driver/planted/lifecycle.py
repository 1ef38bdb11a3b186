"""Bugs that make calls fail or hang, that break members, or that leak resources."""

import shutil
import socket
import threading
import time
from pathlib import Path

from tests.virtual_time.driver import world
from tests.virtual_time.driver.cluster import Cluster
from tests.virtual_time.driver.planted.planting import Overridden, at_start, in_api, instead_of

import tenure
from tenure import errors
from tenure._process.background import background
from tenure.admin import backup as admin_backup
from tenure.engine import NativeEngine
from tenure.engine._directory import recovery
from tenure.engine._runtime import outcome
from tenure.migration import backup
from tenure.store import Store

FOREVER_S = 10**6
leaked = []

# ---- calls


@in_api("append")
def return_late(append, key, token, timeout):
    time.sleep(timeout + 5)
    return append(key, token, timeout=timeout)


@in_api("append")
def never_return(append, key, token, timeout):
    time.sleep(FOREVER_S)


@in_api("append")
def raise_key_error(append, key, token, timeout):
    raise KeyError(key)


@in_api("append")
def always_time_out(append, key, token, timeout):
    raise errors.Timeout("planted")


@instead_of(NativeEngine, "take_snapshot")
def hang_in_snapshot(take_snapshot, engine, timeout):
    time.sleep(FOREVER_S)


@instead_of(NativeEngine, "take_snapshot")
def refuse_snapshots(take_snapshot, engine, timeout):
    raise errors.Timeout("planted")


@instead_of(NativeEngine, "remove")
def refuse_removals(remove, engine, id, timeout):
    raise errors.Timeout("planted")


# ---- members


@instead_of(tenure, "open")
def fail_first_open(open_store, directory, **options):
    if not Path(directory).exists():
        Path(directory).mkdir(parents=True)
        raise errors.StorageError("planted", path=directory)
    return open_store(directory, **options)


@instead_of(tenure, "open")
def blame_the_arguments(open_store, directory, **options):
    try:
        return open_store(directory, **options)
    except MemoryError:
        raise errors.InvalidArgument("planted") from None


@instead_of(tenure, "open")
def delete_data_on_first_restart(open_store, directory, **options):
    node = world.nodes[world.current_node()]
    if node.process == 1 and node.boot == 0:
        shutil.rmtree(directory)
    return open_store(directory, **options)


@in_api("append")
def fail_the_member(append, key, token, timeout):
    world.nodes[world.current_node()].countdowns[world.Step.DISK_ACCESS] = 1
    append(key, token, timeout=timeout)
    time.sleep(FOREVER_S)


@at_start
def never_reach_first_member():
    for sender in range(2, world.NODES):
        world.links[sender][1].cuts = 1


@instead_of(tenure, "Config")
def never_compact(config, **settings):
    return config(**settings | {"snapshot_every": 10**6})


@instead_of(Cluster, "check_and_stop")
def diverge(check_and_stop, cluster):
    """A real divergence cannot be caused from outside, so this fakes one member's hash."""
    engine = cluster.members[0].engine
    faked = Overridden(engine, groups=[Overridden(engine, state_machine=Overridden(None, state_hash=0))])
    cluster.members[0].store = Overridden(cluster.members[0].store, engine=faked)
    check_and_stop(cluster)


@at_start
def blame_the_state_machine():
    outcome.FAILURE_CAUSES[outcome.Code.STORAGE_IO] = "state_machine"


@instead_of(admin_backup, "new_file")
def overwrite_backup_in_place(new_file, path, replace):
    return path.open("w+b")


# ---- threads and other resources


@instead_of(tenure, "open")
def crash_a_thread(open_store, directory, **options):
    threading.Thread(target=int, args=["not a number"]).start()
    return open_store(directory, **options)


@instead_of(tenure, "open")
def crash_a_task(open_store, directory, **options):
    async def lack_memory():
        raise MemoryError

    background().start(lack_memory)
    return open_store(directory, **options)


@instead_of(tenure, "open")
def leak_a_thread(open_store, directory, **options):
    threading.Thread(target=time.sleep, args=[FOREVER_S]).start()
    return open_store(directory, **options)


@instead_of(tenure, "open")
def leak_a_socket(open_store, directory, **options):
    leaked.append(socket.socket())
    return open_store(directory, **options)


@instead_of(tenure, "open")
def leave_a_socket_in_a_cycle(open_store, directory, **options):
    cycle = [socket.socket()]
    cycle.append(cycle)
    return open_store(directory, **options)


@instead_of(Store, "close")
def hang_in_close(close, store, **options):
    time.sleep(FOREVER_S)


# ---- restores and recoveries


def empty_entry_after(break_after, index, term):
    return *break_after(index, term)[:3], recovery.ENTRY_NORMAL


@instead_of(backup, "break_after")
def restore_without_a_break(break_after, index, term):
    return empty_entry_after(break_after, index, term)


@instead_of(recovery, "break_after")
def recover_without_a_break(break_after, index, term):
    return empty_entry_after(break_after, index, term)

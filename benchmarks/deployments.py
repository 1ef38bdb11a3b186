"""Opens a store in one of the ways that applications do. Members that are not embedded run in child processes."""

import contextlib
import multiprocessing
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import tenure
from tenure.coordinator import KeyValueMachine, ShardedCoordinator
from tenure.engine import NativeEngine
from tenure.engine._opening import free_addresses

KINDS = ("leader", "follower", "shared", "connect")  # "shared" is a worker beside a follower
GROUP_KINDS = ("groups", "connect-groups")  # three groups of one member: in this process, or each in its own


def run_members(directory, ids, wanted_leader, group, redis, ready, over) -> None:
    with contextlib.ExitStack() as stack:
        stores = [
            stack.enter_context(tenure.open(f"{directory}/{id}", member_id=id, redis=redis[id], shared=True, **group))
            for id in ids
        ]
        if (leader := stores[0].engine.wait_for_leader()) in ids and leader != wanted_leader:
            stores[ids.index(leader)].engine.transfer_leadership(wanted_leader)
        ready.set()
        over.wait()


def opened(kind: str) -> contextlib.AbstractContextManager:
    """Open a store of one of the `KINDS` or `GROUP_KINDS`, with default settings."""
    if kind in GROUP_KINDS:
        return embedded_groups() if kind == "groups" else served_groups()
    return three_members(kind)


@contextlib.contextmanager
def embedded_groups(count: int = 3) -> Iterator[tenure.KeyValue]:
    member = {"cluster_id": "shop", "member_id": 1, "members": {1: "127.0.0.1:0"}, "groups": count}
    with (
        tempfile.TemporaryDirectory() as directory,
        NativeEngine(KeyValueMachine(), directory=directory, **member) as engine,
    ):
        coordinator = ShardedCoordinator.over(engine)
        yield coordinator.kv if count > 1 else coordinator.groups[0].kv


@contextlib.contextmanager
def served_groups() -> Iterator[tenure.KeyValue]:
    peers, redis = free_addresses((1, 2, 3)), free_addresses((1, 2, 3))
    members = (
        f'[members.{id}]\ngroup = {id - 1}\npeer = "{peers[id]}"\nredis = "{redis[id]}"\ndirectory = "{id}"\n'
        for id in peers
    )
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        Path(directory, "shop.toml").write_text('cluster = "shop"\n' + "".join(members), encoding="utf-8")
        for id in peers:
            command = [sys.executable, "-m", "tenure.cli", "serve", "shop.toml", "--id", str(id)]
            quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
            stack.callback(stack.enter_context(subprocess.Popen(command, cwd=directory, **quiet)).terminate)
        yield stack.enter_context(tenure.connect("+".join(redis.values()), timeout=60))


@contextlib.contextmanager
def three_members(kind: str) -> Iterator[tenure.Store]:
    group, redis = {"cluster": "shop", "members": free_addresses((1, 2, 3))}, free_addresses((1, 2, 3))
    context = multiprocessing.get_context("spawn")
    ready, over = context.Event(), context.Event()
    is_embedded, leader = kind in {"leader", "follower"}, 3 if kind == "leader" else 1
    with tempfile.TemporaryDirectory() as directory:
        elsewhere = (1, 2) if is_embedded else (1, 2, 3)
        others = context.Process(target=run_members, args=(directory, elsewhere, leader, group, redis, ready, over))
        others.start()
        try:
            if is_embedded:
                store = tenure.open(f"{directory}/3", member_id=3, **group)
            if not ready.wait(60):
                raise SystemExit("the members did not start")
            if kind == "shared":
                store = tenure.open(f"{directory}/3", shared=True)
            elif kind == "connect":
                store = tenure.connect(redis[3])
            with store:
                if kind == "follower" and store.engine.wait_for_leader() == 3:
                    store.engine.transfer_leadership(leader)
                yield store
        finally:
            over.set()
            others.join()

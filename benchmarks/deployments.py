"""Opens a store of three members in one of the ways that applications do. The other members run in a child process."""

import contextlib
import multiprocessing
import tempfile
from collections.abc import Iterator

import tenure
from tenure.engine._opening import free_addresses

KINDS = ("leader", "follower", "shared", "connect")  # "shared" is a worker beside a follower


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


@contextlib.contextmanager
def opened(kind: str) -> Iterator[tenure.Store]:
    """Yield a store of one of the `KINDS`, with default settings."""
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

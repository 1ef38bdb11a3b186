"""Memory that no reader can reach is freed incrementally and completely."""

import random
import time
from collections import deque
lazy from collections.abc import Callable

import pytest
from tests.harness.speed import took_less

from tenure._dev.tree_stress import NumberQueue, VersionedMap

KEYS = 5_000
STEP = 300
A_FEW = 200  # upper bound on the blocks freed by one write and commit
LONGEST_STEP_NS = 2_000_000


def pinned(tree: VersionedMap) -> Callable[[], None]:
    slot = tree.pin()
    return lambda: tree.unpin(slot)


def held(tree: VersionedMap) -> Callable[[], None]:
    return tree.hold().release


def held_again_and_again(tree: VersionedMap) -> Callable[[], None]:
    holds = [tree.hold()]
    for _ in range(10):
        tree.fill_ns(KEYS // 10, 0, 64, every=1)
        holds.append(tree.hold())

    def release() -> None:
        for one in holds:
            one.release()

    return release


@pytest.mark.parametrize("reader", [pinned, held, held_again_and_again])
def test_memory_pinned_by_a_reader_is_freed_incrementally(reader):
    tree, index = VersionedMap(), 1 << 40
    tree.fill_ns(KEYS, 0, 64)
    before = tree.bytes_in_use
    let_go = reader(tree)
    tree.fill_ns(2 * KEYS, 0, 64, every=1)  # replace 5,000 keys and add 5,000, one commit each
    while tree.tidy(STEP):
        pass
    waiting = tree.bytes_in_use - 2 * before
    assert waiting > before * 0.9, "the reader kept what it can see"
    let_go()
    steps, more = 0, True
    while more:
        freed = tree.blocks_freed
        tree.put(b"another", b"%d" % index)  # concurrent write
        tree.seal(index)
        tree.commit(index)
        assert tree.blocks_freed - freed < A_FEW
        freed = tree.blocks_freed
        more = tree.tidy(STEP)
        assert tree.blocks_freed - freed <= STEP
        index += 1
        steps += 1
    assert steps > 10
    assert tree.bytes_in_use < before * 2.2, "all of it was freed"


@pytest.mark.parametrize("reader", [pinned, held])
def test_memory_is_reclaimed_without_further_writes(reader):
    tree = VersionedMap()
    tree.fill_ns(KEYS, 0, 64)
    before = tree.bytes_in_use
    let_go = reader(tree)
    tree.fill_ns(KEYS, 0, 64, every=1)
    let_go()
    while tree.tidy(STEP):
        pass
    assert tree.bytes_in_use < before * 1.1


def test_commits_reclaim_unpinned_memory_without_explicit_cleanup():
    """Each commit frees slightly more than it replaces."""
    tree = VersionedMap()
    tree.fill_ns(KEYS, 0, 64)
    let_go = pinned(tree)
    tree.fill_ns(KEYS, 0, 64, every=1)
    let_go()
    waiting = tree.bytes_in_use
    tree.fill_ns(KEYS, 0, 64, every=1)
    assert tree.bytes_in_use < waiting / 2


@pytest.mark.system(keep=3)
@pytest.mark.parametrize("seed", range(12))
def test_reclamation_with_random_readers_is_safe_and_leak_free(seed):
    rng = random.Random(seed)
    tree = VersionedMap(short=bool(seed % 2))
    empty = tree.bytes_in_use
    state: dict[bytes, bytes] = {}
    holds, pins, index = [], [], 0
    for step in range(1500):
        for _ in range(rng.choice([1, 1, 5, 60])):
            key = b"key:%d" % rng.randrange(400)
            if rng.random() < 0.3:
                assert tree.remove(key) == state.pop(key, None)
            else:
                assert tree.put(key, b"%d" % step) == state.get(key)
                state[key] = b"%d" % step
        if rng.random() < 0.01:
            tree.clear()
            state.clear()
        index += 1
        tree.seal(index)
        tree.commit(index)
        if rng.random() < 0.2:
            holds.append((tree.hold(), dict(state)))
        if rng.random() < 0.1:
            pins.append(tree.pin())
        while holds and rng.random() < len(holds) / 20:
            hold, model = holds.pop(rng.randrange(len(holds)))
            assert hold.items() == sorted(model.items())
            hold.release()
        while pins and rng.random() < len(pins) / 5:
            tree.unpin(pins.pop(rng.randrange(len(pins))))
        tree.tidy(rng.choice([0, 1, 7, 100]))
    for hold, model in holds:
        assert hold.items() == sorted(model.items())
        hold.release()
    for slot in pins:
        tree.unpin(slot)
    tree.clear()
    for _ in range(2):  # the second commit frees what the first replaced
        index += 1
        tree.seal(index)
        tree.commit(index)
    while tree.tidy():
        pass
    assert tree.bytes_in_use == empty, "something was left behind"


@pytest.mark.parametrize("seed", range(5))
def test_block_queue_behaves_like_a_deque(seed):
    rng = random.Random(seed)
    queue, model, first = NumberQueue(), deque(), 0
    for _ in range(60):
        chosen, count = rng.choice(["push", "push", "drop_first", "drop_last", "reserve"]), rng.randrange(1500)
        if chosen == "reserve":
            queue.reserve(count)
            continue
        for _ in range(count):
            if chosen == "push":
                model.append(rng.getrandbits(64))
                queue.push(model[-1])
            elif model:
                assert getattr(queue, chosen)() == (model.popleft() if chosen == "drop_first" else model.pop())
                first += chosen == "drop_first"
        assert (queue.first, queue.end) == (first, first + len(model))
        assert [queue[at] for at in range(queue.first, queue.end)] == list(model)


@pytest.mark.figures
@pytest.mark.parametrize("reader", [pinned, held])
def test_reclamation_steps_stay_short_after_a_reader_exits(reader):
    """Takes the best of three runs, to exclude noise from other processes."""
    longest = []
    while len(longest) < 3 and (not longest or longest[-1] >= LONGEST_STEP_NS):
        tree, steps, index, more = VersionedMap(), [], 1 << 40, True
        tree.fill_ns(100_000, 0, 64)
        let_go = reader(tree)
        tree.fill_ns(100_000, 0, 64, every=1)
        let_go()
        while more:
            tree.put(b"another", b"%d" % index)
            tree.seal(index)
            begun = time.thread_time_ns()
            tree.commit(index)
            more = tree.tidy(2000)  # a host's budget per loop iteration
            steps.append(time.thread_time_ns() - begun)
            index += 1
        longest.append(max(steps))
    print(f"the longest of {len(steps)} steps takes {min(longest) / 1000:.0f} us of processor time")
    took_less(min(longest) / 1e9, LONGEST_STEP_NS / 1e9)


def test_pinned_root_survives_an_empty_commit():
    tree = VersionedMap()
    slot, before = tree.pin(), tree.bytes_in_use
    tree.seal(1)
    assert tree.commit(1)
    assert tree.blocks_freed == 0
    tree.unpin(slot)
    tree.tidy()
    assert tree.bytes_in_use == before

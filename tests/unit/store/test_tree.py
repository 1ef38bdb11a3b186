"""Tests the versioned tree against dicts, with random changes, open snapshots and rollbacks."""

import bisect
import random
import threading

import pytest

from tenure._dev.tree_stress import VersionedMap


def short_binary(rng: random.Random) -> bytes:
    return bytes(rng.choice([0, 1, 2, 255]) for _ in range(rng.randrange(6)))


def numbered(rng: random.Random) -> bytes:
    return b"key:%d" % rng.randrange(3000)


def long_beginnings(rng: random.Random) -> bytes:
    space = rng.choice([b"", b"users:", b"users:profile:of:the:user:with:number:", b"u", b"zz"])
    return b"%b%d%b" % (space, rng.randrange(800), rng.choice([b"", b":name"]))


def scattered(rng: random.Random) -> bytes:
    return (rng.randrange(4000) * 0x9E3779B97F4A7C15 % 2**64).to_bytes(8, "little") * 2


def beyond_a_prefix(rng: random.Random) -> bytes:
    return b"x" * (1500 + rng.randrange(3)) + b"%d" % rng.randrange(300)


STYLES = [short_binary, numbered, long_beginnings, scattered, beyond_a_prefix]


def look_around(tree: VersionedMap, model: dict[bytes, bytes], key: bytes) -> None:
    keys = sorted(model)
    rank = bisect.bisect_left(keys, key)
    at = keys[rank] if rank < len(keys) else None
    assert tree.get(key) == model.get(key)
    assert tree.around(key) == (rank, at, keys[rank - 1] if rank else None, at)


@pytest.mark.parametrize("size", range(1, 19))
def test_key_diverging_from_a_shared_prefix_is_ordered_correctly(size):
    prefix = b"m" * size
    for at in range(size):
        tree = VersionedMap()
        model = {prefix + bytes([number]): b"inside" for number in range(200)}
        for key, value in model.items():
            tree.put(key, value)
        for byte in (b"a", b"z"):
            key = prefix[:at] + byte + prefix[at + 1 :] + b"d"
            look_around(tree, model, key)
            assert tree.put(key, b"outside") is None
            model[key] = b"outside"
            look_around(tree, model, key)


@pytest.mark.system(keep=6)
@pytest.mark.parametrize("style", STYLES, ids=lambda style: style.__name__)
@pytest.mark.parametrize("seed", range(6))
def test_every_tree_version_matches_the_model(style, seed):
    rng = random.Random(seed)
    tree = VersionedMap(short=bool(seed % 2), shared=bool(seed % 3))
    empty = tree.bytes_in_use
    head: dict[bytes, bytes] = {}
    committed: dict[bytes, bytes] = {}
    sealed: list[tuple[int, dict[bytes, bytes]]] = []
    held = []
    index = 0
    removals = rng.uniform(0.05, 0.6)

    def change() -> None:
        key = style(rng)
        if rng.random() < removals:
            assert tree.remove(key) == head.pop(key, None)
        else:
            value = b"v" * rng.randrange(40) + b"%d" % rng.randrange(10**5)
            assert tree.put(key, value) == head.get(key)
            head[key] = value

    for step in range(120):
        for _ in range(rng.randrange(60)):
            change()
        if rng.random() < 0.01:
            tree.clear()
            head.clear()
        if rng.random() < 0.3:  # an aborted atomic write
            before, version = dict(head), tree.version
            tree.save()
            for _ in range(rng.randrange(30)):
                change()
            tree.undo()
            head = before
            assert tree.version == version
        look_around(tree, head, style(rng))
        event = rng.random()
        if event < 0.7:
            index += 1
            tree.seal(index)
            sealed.append((index, dict(head)))
        if event < 0.5:
            done = rng.randrange(len(sealed)) + 1
            committed = sealed[done - 1][1]
            assert tree.commit(sealed[done - 1][0])
            del sealed[:done]
        elif event > 0.9:
            keep = rng.randrange(len(sealed) + 1)
            tree.forget(sealed[keep - 1][0] if keep else (sealed[0][0] - 1 if sealed else index))
            head = dict(sealed[keep - 1][1] if keep else committed)
            del sealed[keep:]
        if rng.random() < 0.08 and len(held) < 6:
            held.append((tree.hold(), committed))
        if rng.random() < 0.07 and held:
            state, model = held.pop(rng.randrange(len(held)))
            assert state.items() == sorted(model.items())
            state.release()
        tree.tidy(rng.randrange(400))
        if step % 20 == 0:
            assert tree.fault() is None
            assert tree.items() == sorted(head.items())
            assert tree.committed() == sorted(committed.items())
            for state, model in held:
                assert state.items() == sorted(model.items())

    for state, model in held:
        assert state.items() == sorted(model.items())
        state.release()
    tree.forget(sealed[0][0] - 1 if sealed else index)
    assert tree.items() == sorted(committed.items())
    tree.clear()
    for _ in range(2):  # the second commit frees what the first replaced
        index += 1
        tree.seal(index)
        tree.commit(index)
    while tree.tidy():
        pass
    assert tree.bytes_in_use == empty, "something was left behind"


@pytest.mark.system
@pytest.mark.parametrize("value_size", [64, 1024])
def test_concurrent_readers_see_no_torn_values_or_partial_commits(value_size):
    tree, keys, rounds = VersionedMap(), 100, 4000  # more keys than fit in one node
    seen = []
    readers = [threading.Thread(target=lambda: seen.append(tree.watch_rounds(rounds, keys))) for _ in range(3)]
    for reader in readers:
        reader.start()
    tree.write_rounds(rounds, keys, value_size)
    for reader in readers:
        reader.join()
    assert [wrong for _, wrong in seen] == [0, 0, 0]
    assert max(states for states, _ in seen) > 1

"""A load gathers keys in batches, and appends a sorted batch as one leaf. The loaded state must not depend on that."""

import random

import pytest

from tenure._dev.tree_stress import limit_allocator, slabs_taken, store_fault
from tenure._redis.codec import decode, encode
from tenure._store.host_driver import HostDriver
from tenure._store.store_driver import StoreDriver

from .dumps import HASH, STRING, Record, built_by_effects, bytes_once_emptied, draw_record, dump_of, names
from .field_ttls import FIELD_END, NOW_MS

LEAF = 32  # the entries in a full node
FIRST_WHOLE_LEAF = 2 * LEAF  # earlier keys are appended singly, because the tree has no inner node yet
FAR_MS = 1 << 50
MAX_PREFIX_BYTES = 1024  # the longest common prefix that a node stores
HEADROOM_BYTES = 5 << 18  # the free memory that inserting one key requires
TREE_HEADROOM_BYTES = 134 << 18  # the same for converting a collection to tree form


def strings(keys, database=0):
    """Return small records, of which every third has a TTL. Later keys expire earlier."""
    return [Record(database, key, STRING, 0 if n % 3 else FAR_MS - n, b"%d" % n) for n, key in enumerate(keys)]


def numbered(count):
    return [b"%05d" % number for number in range(count)]


def mixed_records(rng, count, database=0):
    """Return sorted records of strings, packed hashes and hashes in tree form, with and without TTLs."""
    types = [STRING] * 9 + [HASH]
    return [draw_record(rng, database, key, rng.choice(types), rng.choice([1, 70])) for key in names(rng, count)]


def assert_loads_as(chunks, original):
    copy = StoreDriver()
    copy.load(chunks)
    assert store_fault(copy.machine()) is None
    assert b"".join(copy.dump()) == b"".join(original.dump())
    assert [copy.ends(database) for database in range(17)] == [original.ends(database) for database in range(17)]
    return copy


def assert_round_trip(records):
    original = built_by_effects(records)
    copy = assert_loads_as(original.dump(), original)
    assert copy.committed() == {(one.database, one.key): (one.type, one.end_ms, one.value) for one in records}
    assert bytes_once_emptied(copy) == bytes_once_emptied(original)


@pytest.mark.parametrize("leaves", [0, 1, 2, 3, LEAF, LEAF + 1, LEAF + 2, 2 * LEAF])
def test_any_number_of_keys_after_whole_leaves_is_loaded(leaves):
    keys = names(random.Random(leaves), (leaves + 1) * LEAF)
    for count in range(max(leaves * LEAF - 1, 1), len(keys)):
        assert_round_trip(strings(keys[:count]))


def test_leaves_are_appended_to_a_tree_of_four_levels():
    assert_round_trip(strings(numbered(LEAF**3 + 3 * LEAF + 1)))


@pytest.mark.parametrize("prefix_bytes", [1, 7, 8, 9, MAX_PREFIX_BYTES - 1, MAX_PREFIX_BYTES, MAX_PREFIX_BYTES + 9])
@pytest.mark.parametrize("run", [LEAF - 1, LEAF, 5 * LEAF, LEAF * LEAF + LEAF])
def test_common_prefix_may_change_within_or_between_leaves(prefix_bytes, run):
    prefixes = [bytes([letter]) * prefix_bytes for letter in b"\0ab\xff"]
    assert_round_trip(strings(prefix + key for prefix in prefixes for key in [b"", *numbered(run - 1)]))


@pytest.mark.parametrize("count", [1, LEAF - 1, LEAF, LEAF + 1, 3 * LEAF - 1, 3 * LEAF, 3 * LEAF + 1])
def test_keys_stay_in_their_own_databases(count):
    rng = random.Random(count)
    assert_round_trip([record for database in (0, 1, 2, 16) for record in mixed_records(rng, count, database)])


def test_dump_may_return_to_an_earlier_database():
    first, second = strings(numbered(6 * LEAF)), strings(numbered(4 * LEAF), database=1)
    original = built_by_effects(first + second)
    for cut in range(3 * LEAF - 1, 4 * LEAF + 2):
        assert_loads_as([dump_of(first[:cut] + second + first[cut:], original.digest)], original)


@pytest.mark.parametrize("distance", [1, LEAF - 1, LEAF, -1, -LEAF, -FIRST_WHOLE_LEAF])
def test_one_key_out_of_order_is_loaded_from_any_position(distance):
    records = strings(numbered(6 * LEAF))
    original = built_by_effects(records)
    for position in range(FIRST_WHOLE_LEAF, 4 * LEAF + 1):
        moved = records.copy()
        moved.insert(position + distance, moved.pop(position))
        assert_loads_as([dump_of(moved, original.digest)], original)


def test_sorted_batch_below_the_last_key_is_not_appended():
    records = strings(numbered(6 * LEAF))
    original = built_by_effects(records)
    swapped = records[: 3 * LEAF] + records[4 * LEAF : 5 * LEAF] + records[3 * LEAF : 4 * LEAF] + records[5 * LEAF :]
    assert_loads_as([dump_of(swapped, original.digest)], original)


def test_repeated_key_replaces_the_earlier_one_at_any_position():
    records = mixed_records(random.Random(1), 5 * LEAF)
    original = built_by_effects(records)
    emptied_bytes = bytes_once_emptied(built_by_effects(records))
    for position in range(FIRST_WHOLE_LEAF - 1, 4 * LEAF + 1):
        outdated = records[position]._replace(type=STRING, end_ms=FAR_MS - 1, value=b"outdated")
        dump = dump_of([*records[:position], outdated, *records[position:]], original.digest)
        assert bytes_once_emptied(assert_loads_as([dump], original)) == emptied_bytes


@pytest.mark.parametrize("hashes", [1, LEAF - 1, LEAF, LEAF + 1, 3 * LEAF, 3 * LEAF + 1])
def test_field_ttls_are_loaded_with_their_hashes(hashes):
    original = StoreDriver()
    host = HostDriver(original.machine())
    host.agree(FIELD_END)
    for database in (0, 3):
        for number, key in enumerate(numbered(hashes)):
            command = [b"HSETEX", key, b"PX", b"%d" % (9000 - number), b"FIELDS", b"1", b"field", b"value"]
            assert decode(host.propose(encode(command, database), NOW_MS)) == 1
    assert_loads_as(original.dump(), original)


@pytest.mark.long
def test_chunk_may_end_at_any_byte():
    fields = [(name, b"v") for name in numbered(3)]
    records = [*strings(numbered(3 * LEAF + 2)), Record(0, b"hash", HASH, FAR_MS, fields), *strings([b"", b"k"], 1)]
    original = built_by_effects(records)
    dump = b"".join(original.dump())
    for cut in range(len(dump) + 1):
        # The second chunk ends in the same record as the first, or in one of the next.
        second_cut = cut + cut % 29
        assert_loads_as([dump[:cut], dump[cut:second_cut], dump[second_cut:]], original)
    assert_loads_as([bytes([byte]) for byte in dump], original)


def test_dump_that_ends_within_a_batch_leaks_no_memory():
    records = mixed_records(random.Random(2), 4 * LEAF)
    store = StoreDriver()
    machine = store.machine()
    before = slabs_taken(machine), store.bytes_in_use
    for count in range(len(records)):
        with pytest.raises(ValueError, match="incomplete"):
            store.load([dump_of(records[:count], 0)[:-9]])  # without the trailer
        assert (slabs_taken(machine), store.bytes_in_use) == before


def records_with_a_large_value():
    """The large value needs more than the headroom, so memory also runs out while a batch is being gathered."""
    records = strings(numbered(4 * LEAF))
    records[-5] = records[-5]._replace(value=bytes(HEADROOM_BYTES))
    return records


@pytest.mark.parametrize(
    ("make_records", "first_limit", "step_bytes"),
    [
        pytest.param(lambda: strings(numbered(8 * LEAF)), HEADROOM_BYTES, 16, id="sorted"),
        pytest.param(lambda: strings(numbered(8 * LEAF))[::-1], HEADROOM_BYTES, 16, id="reversed"),
        pytest.param(lambda: mixed_records(random.Random(4), 5 * LEAF), TREE_HEADROOM_BYTES, 2000, id="collections"),
        pytest.param(records_with_a_large_value, HEADROOM_BYTES, 10_000, id="large value"),
    ],
)
def test_load_that_runs_out_of_memory_changes_and_leaks_nothing(make_records, first_limit, step_bytes):
    records = make_records()
    original = built_by_effects(records)
    dump, store = dump_of(records, original.digest), StoreDriver()
    machine = store.machine()
    before = slabs_taken(machine), store.bytes_in_use
    limits = range(first_limit, 3 * first_limit, step_bytes)
    for limit in limits:
        limit_allocator(machine, limit)
        try:
            store.load([dump])
        except MemoryError:
            assert (store.committed(), slabs_taken(machine), store.bytes_in_use) == ({}, *before)
        else:
            break
    assert limit > limits[LEAF], "memory must run out at many different points"
    assert store_fault(machine) is None
    assert b"".join(store.dump()) == b"".join(original.dump())

"""Each group decides once, from its data, whether its default memory limit keeps a reserve."""

import functools
import shutil
from dataclasses import replace

import pytest
from tests.harness.ports import free_addresses
from tests.harness.timing import FAILOVER, STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._store.usage import memory_of
from tenure.engine import native
from tenure.engine._notices import memory_limit
from tenure.errors import StoreFull

MEMORY_BYTES = 32_000_000
SAFE_BYTES, MACHINE_BYTES = MEMORY_BYTES // 5, MEMORY_BYTES // 2  # for a lone member
VALUE = bytes(100_000)
# The file `version` as older releases leave it.
NO_LINE, SAYS_NO, SAYS_YES = "0.1\n", "0.1\nmemory reserve: no\n", "0.1\nmemory reserve: yes\n"


@pytest.fixture(autouse=True)
def small_machine(tmp_path, monkeypatch):
    monkeypatch.setattr(native, "default_store_bytes", functools.partial(memory_limit.default_store_bytes, tmp_path))
    monkeypatch.setattr(memory_limit, "host_bytes", lambda: MEMORY_BYTES)


@pytest.fixture
def older_release(monkeypatch):
    """Return a function that opens a member which, like an older release, stores no decision."""

    def open_member(*arguments, **options):
        with monkeypatch.context() as patch:
            core_options = native.NativeEngine._core_options
            patch.setattr(
                native.NativeEngine, "_core_options", lambda *both: core_options(*both) | {"default_memory_bytes": 0}
            )
            return tenure.open(*arguments, **options)

    return open_member


def fill(store, size_bytes):
    store.set_many({f"row/{number}": VALUE for number in range(int(size_bytes) // len(VALUE))})


def limit_of(store):
    return memory_of(store.engine.state_machine)[1]


def wait_for_line(directory, word):
    wait_until(lambda: f"memory reserve: {word}\n" in (directory / "version").read_text())


def limit_after_a_write(directory, **settings):
    with tenure.open(directory, config=replace(STABLE, **settings)) as store:
        store["more"] = b"value"
        return limit_of(store)


@pytest.mark.parametrize(
    ("version", "share", "limit"),
    [
        (NO_LINE, 0.02, SAFE_BYTES),
        (SAYS_NO, 0.02, SAFE_BYTES),
        (SAYS_NO, 0.7, MACHINE_BYTES),
        (SAYS_NO, 1.03, MACHINE_BYTES),
        (NO_LINE, 1.03, MACHINE_BYTES),
        (SAYS_YES, 0.7, SAFE_BYTES),
        (SAYS_YES, 1.5, MACHINE_BYTES),  # this member has replaced one of a large store
    ],
)
def test_upgraded_store_accepts_writes_and_keeps_its_reserve_if_it_can(tmp_path, older_release, version, share, limit):
    with older_release(tmp_path / "data", config=STABLE) as store:
        fill(store, share * SAFE_BYTES)
    (tmp_path / "data/version").write_text(version)
    with tenure.open(tmp_path / "data", config=STABLE) as store:
        store["more"] = b"value"
        assert limit_of(store) == limit
        wait_for_line(tmp_path / "data", "yes" if limit == SAFE_BYTES else "no")
        store.delete(*store.keys())
    assert limit_after_a_write(tmp_path / "data") == limit


def test_full_store_of_the_last_release_keeps_its_reserve(tmp_path, older_release):
    with older_release(tmp_path / "data", config=STABLE) as store:
        fill(store, 1.03 * SAFE_BYTES)
    (tmp_path / "data/version").write_text(SAYS_YES)
    with pytest.raises(StoreFull):
        limit_after_a_write(tmp_path / "data")


@pytest.mark.parametrize("is_restored", [False, True])
def test_decision_to_keep_the_reserve_outlasts_any_size(tmp_path, is_restored):
    with tenure.open(tmp_path / "data", config=replace(STABLE, max_memory_bytes=MEMORY_BYTES)) as store:
        assert "memory reserve: yes\n" in (tmp_path / "data/version").read_text()
        fill(store, 1.5 * SAFE_BYTES)
        assert store.snapshot().version == 1, "the decision has no write of its own"
    if is_restored:
        (tmp_path / "data/version").unlink()
    with pytest.raises(StoreFull):
        limit_after_a_write(tmp_path / "data")


def test_store_that_outgrew_its_reserve_during_a_downgrade_accepts_writes(tmp_path, older_release):
    assert limit_after_a_write(tmp_path / "data") == SAFE_BYTES
    with older_release(tmp_path / "data", config=STABLE) as store:
        fill(store, 1.03 * SAFE_BYTES)
    (tmp_path / "data/version").write_text(NO_LINE)
    assert limit_after_a_write(tmp_path / "data") == MACHINE_BYTES


def test_lxc_container_has_its_own_limit_but_a_large_store_in_it_accepts_writes(tmp_path, older_release, monkeypatch):
    (tmp_path / "meminfo").write_text(f"MemTotal: {MEMORY_BYTES >> 10} kB\n")
    monkeypatch.setattr(memory_limit, "PROC_MEMINFO_FILE", tmp_path / "meminfo")
    monkeypatch.setattr(memory_limit, "host_bytes", lambda: 64 << 30)
    assert limit_after_a_write(tmp_path / "new") == SAFE_BYTES
    with older_release(tmp_path / "data", config=STABLE) as store:
        fill(store, 1.03 * SAFE_BYTES)
    (tmp_path / "data/version").write_text(SAYS_YES)
    assert limit_after_a_write(tmp_path / "data") == MACHINE_BYTES


def test_member_that_lost_its_disk_follows_the_decision_of_its_group(tmp_path, older_release):
    members = free_addresses([1, 2, 3])

    def start(id, open_member=tenure.open):
        return open_member(tmp_path / str(id), cluster="shop", member_id=id, members=members, config=FAILOVER)

    stores = [start(id, older_release) for id in members]
    try:
        fill(stores[0], 1.03 * MEMORY_BYTES / 8)
        for id, store in zip(members, stores, strict=True):
            store.close()
            (tmp_path / f"{id}/version").write_text(SAYS_NO)
        stores = [start(id) for id in members]
        stores[0].set("more", b"value", timeout=HANG_S)
        stores.pop().close()
        shutil.rmtree(tmp_path / "3")
        stores.append(start(3))
        wait_for_line(tmp_path / "3", "no")
        assert limit_of(stores[2]) == MACHINE_BYTES
    finally:
        for store in stores:
            store.close()

"""Checks the rules of docs/internals/design/0012-attached-processes.md with real processes."""

import ctypes
import itertools
import mmap
import os
import select
import shutil
import subprocess
import time
from pathlib import Path

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import SHORT_PROMISES
from tests.harness.waiting import HANG_S, wait_until

from tenure._core.clock import now_ns
from tenure._redis.codec import encode
from tenure._store.views.attached import Incompatible

from .actors import KEYS, Attached, Member, attach, exporting, open_reader, round_of

MIB = 1 << 20
LAST_ROUND = 10**6
has_bare_fork = hasattr(ctypes.CDLL(None), "_Fork") and "TENURE_SANITIZED" not in os.environ
forks = pytest.mark.parametrize(
    "handlers", [True, pytest.param(False, marks=pytest.mark.skipif(not has_bare_fork, reason="no usable _Fork"))]
)


def fill(member, mib):
    for number in range(mib):
        member.store.set(f"large:{number}", bytes(MIB - 100))


def stop_under_a_pin(member, process, write):
    """Repeatedly freeze a reader and call `write` until a pin is revoked. The reader stays frozen."""
    revoked = member.exporter.revoked

    def attempt():
        process.resume()
        time.sleep(0.01)  # give it time to take a pin
        process.stop()
        write()
        return member.exporter.revoked > revoked

    wait_until(attempt)


@pytest.mark.parametrize("end", ["kill", "close"])
def test_a1_lease_reads_fail_after_the_member_dies_or_closes(holder, end):
    reader = attach(holder)
    wait_until(reader.try_lease_read)
    getattr(holder, end)()
    assert reader.try_lease_read() is None
    assert not reader.alive


def test_a1_frozen_members_lease_expires(start, tmp_path):
    holder = start(Member, tmp_path / "data", SHORT_PROMISES)
    reader = attach(holder)
    wait_until(reader.try_lease_read)
    holder.stop()
    wait_until(lambda: reader.try_lease_read() is None)
    assert reader.alive


@forks
def test_a2_child_forked_from_member_inherits_no_mapping_and_leaves_lease_intact(holder, handlers):
    reader = attach(holder)
    assert holder.fork(handlers) == 0
    holder.write_round(1)
    wait_until(reader.try_lease_read)
    assert round_of(reader.get_many(KEYS)) == 1


@forks
def test_a3_child_forked_from_reader_does_not_touch_parent_slots(member, start, handlers):
    process = start(Attached).attach_to(member)
    process.hold()
    assert process.fork(handlers) == 0
    for number in range(1, 4):
        member.write_round(number)
    assert process.held_round() == 0


def test_a4_memory_pinned_by_a_killed_reader_is_freed(member, start, memory_mib):
    process = start(Attached).attach_to(member)
    fill(member, 24)
    process.hold()
    member.engine.propose(encode([b"FLUSHALL"]))
    wait_until(lambda: member.exporter.attached == 1)
    assert memory_mib() > 24
    process.kill()
    wait_until(lambda: memory_mib() < 12)
    wait_until(lambda: member.exporter.attached == 0)


def test_a5_frozen_reader_retains_at_most_64_mib(member, start, memory_mib):
    process = start(Attached).attach_to(member)
    process.begin("read_until_round", LAST_ROUND)
    fill(member, 1)
    before = memory_mib()

    def overwrite():
        for number in range(80):  # each copies the whole value
            member.engine.propose(encode([b"SETRANGE", b"large:0", b"%d" % number, b"x"]))
            assert memory_mib() - before <= 64

    stop_under_a_pin(member, process, overwrite)


def test_a6_reader_with_revoked_pin_never_returns_freed_data(member, start):
    process, rounds = start(Attached).attach_to(member), itertools.count(1)
    process.begin("read_until_round", LAST_ROUND)

    def write_slowly():
        assert not select.select([process.socket], [], [], 0)[0], process.result()
        member.write_round(next(rounds))
        time.sleep(0.11)  # long enough for the pin to be revoked
        member.write_round(next(rounds))

    for size in (30, 250, 30, 600, 1100):  # the allocation sizes of items, nodes and blobs
        stop_under_a_pin(member, process, write_slowly)
        member.write_round(next(rounds), size)
        member.write_round(next(rounds))
    member.write_round(LAST_ROUND)
    process.resume()
    assert process.result() is None


def test_a6_long_read_completes_despite_repeated_pin_revocations(member, start):
    process, key, times = start(Attached).attach_to(member), bytes(50_000), 100_000
    member.store.set(key, b"v")

    def write_or_see_answer():
        member.store.increment("counter")
        return select.select([process.socket], [], [], 0)[0]

    while member.exporter.revoked < 2:
        assert times < 10**7
        process.begin("read_repeatedly", key, times := times * 2)
        wait_until(write_or_see_answer)
        assert process.result() == {b"v"}


def test_a8_reader_memory_stays_valid_after_the_member_closes(holder):
    reader = attach(holder)
    held = reader.hold()
    holder.write_round(1, 4000)
    version = reader.version
    assert holder.free()
    assert round_of([held.get(key) for key in KEYS]) == 0
    assert (round_of(reader.get_many(KEYS)), reader.version) == (1, version)


def test_a9_a_reader_can_neither_write_the_store_nor_resize_its_files(holder):
    store_fd, slots_fd = holder.admit()
    with os.fdopen(store_fd, "rb"), os.fdopen(slots_fd, "rb"):
        with pytest.raises(PermissionError):
            mmap.mmap(store_fd, 4096)
        with pytest.raises(PermissionError):
            os.ftruncate(slots_fd, 0)
        with pytest.raises(PermissionError):
            os.truncate(f"/proc/self/fd/{store_fd}", 0)
        assert os.fstat(store_fd).st_mode & 0o777 == 0


def test_a10_mismatched_layout_or_clock_is_rejected(holder):
    store_fd, slots_fd = holder.admit()
    os.pwrite(slots_fd, b"another!", 0)
    with pytest.raises(Incompatible, match="another build"):
        open_reader(0, store_fd, slots_fd)
    descriptors = holder.admit()
    with pytest.raises(Incompatible, match="another clock"):
        open_reader(now_ns() + 10**9, *descriptors)


def test_a10_a_shifted_time_namespace_is_refused(member, start):
    shifted = ["unshare", "--time", "--boottime=-1", "--kill-child"]
    if not shutil.which("unshare") or subprocess.run([*shifted, "true"], capture_output=True, check=False).returncode:
        pytest.skip("this user cannot make a time namespace")
    process = start(Attached, under=shifted)
    asked_ns, descriptors = process.now_ns(), member.admit()
    time.sleep(1)  # slow the handshake so that clock readings cannot reveal the offset
    with os.fdopen(descriptors[0], "rb"), os.fdopen(descriptors[1], "rb"):
        process.begin("attach", asked_ns, descriptors=descriptors)
    with pytest.raises(Incompatible, match="another clock"):
        process.result()
    process.socket.close()
    process.process.wait(HANG_S)


def test_a11_reader_on_former_leader_has_no_lease_and_waits_for_an_index():
    exporters = {}
    with LocalCluster(2, front_ends=exporting(exporters)) as cluster:
        first = cluster.leader_id()
        reader = attach(exporters[first])
        wait_until(reader.try_lease_read)
        cluster.engines[first].transfer_leadership(3 - first)
        assert reader.try_lease_read() is None
        index = cluster.engines[3 - first].propose(encode([b"SET", b"k", b"v"])).index
        assert reader.wait_applied(index, HANG_S)
        assert reader.get(b"k") == b"v"
        assert not reader.wait_applied(index + 1000, 0.01)


def test_a12_every_blocked_reader_wakes_when_the_member_dies(holder, start):
    sleepers = [start(Attached).attach_to(holder) for _ in range(2)]
    sleepers[0].begin("wait_applied", 10**9)
    sleepers[1].begin("await_change")
    wait_until(lambda: all("(sleeping)" in Path(f"/proc/{one.process.pid}/status").read_text() for one in sleepers))
    holder.kill()
    assert [one.result() for one in sleepers] == [False, False]

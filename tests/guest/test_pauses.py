"""A hypervisor pauses the leader's machine, clocks included. The documented settings must prevent stale reads.

The leader runs in the guest, and the other two members in this process. The leader stays cut off after the pause, which
is the worst case: it cannot hear of its successor, so only its own clock can end its lease.
"""

import contextlib
import itertools
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.guest.machine import GUEST_HANG_S, Machine, forward_members, powered_on
from tests.harness.network import Network
from tests.harness.ports import free_addresses
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure.errors import TenureError

pytestmark = [pytest.mark.release, pytest.mark.timeout(1200), pytest.mark.undisturbed("it times the pauses")]

GUEST = 1
COMMON_SETTINGS = {"insecure": True, "tells_address": False, "segment_bytes": 4 << 20, "stall_limit_s": HANG_S}
MANUAL_SETTINGS = {"election_timeout_s": 6, "promise_s": 1}
TOLERATED_S = 5.0  # the longest pause that the manual's settings cover
PAUSE_S = 4.7
MAX_PAUSES = 20


@dataclass
class Group:
    machine: Machine
    network: Network
    stores: dict[int, tenure.Store]  # the members outside the guest

    def write(self) -> int:
        """Increment the counter through member 2 as soon as it has a leader, and return the new value."""
        return wait_until(lambda: self.stores[2].increment("counter"), "a write succeeds", ignoring=TenureError)

    def make_guest_lead(self) -> None:
        def guest_serves() -> bool:
            if leader := self.stores.get(self.stores[2].engine.leader):
                leader.engine.transfer_leadership(GUEST)
            written, value = self.write(), self.machine.call("read_number", "counter", HANG_S)
            assert value is None or value >= written
            return value is not None and self.machine.call("is_serving")

        wait_until(guest_serves, "the guest leads", ignoring=TenureError, timeout_s=GUEST_HANG_S)

    def pauses(self) -> Iterator[str]:
        """Repeatedly pause the leader, write through its successor, and yield the old leader's read result."""
        for _ in range(MAX_PAUSES):
            self.make_guest_lead()
            began = time.monotonic()
            self.machine.pause()
            self.network.cut(*self.network.links_of(GUEST))
            with ThreadPoolExecutor() as pool:
                write = pool.submit(self.write)
                time.sleep(PAUSE_S)
                self.machine.resume()
                paused_s = time.monotonic() - began
            written, value = write.result(), self.machine.call("read_number", "counter", 1)
            self.network.heal()
            print(f"after a pause of {paused_s:.2f} s, the counter was {written} and the old leader read {value}")
            if paused_s <= TOLERATED_S:  # a busy host can resume the guest too late
                yield "timeout" if value is None else "stale" if value < written else "current"


@contextlib.contextmanager
def running_group(image: Path, folder: Path, settings: dict[str, object]) -> Iterator[Group]:
    settings, addresses = COMMON_SETTINGS | settings, free_addresses([GUEST, 2, 3])
    with Network() as network, contextlib.ExitStack() as stack:
        members, forwards = forward_members(network.seen_from(GUEST, addresses), GUEST)
        machine = stack.enter_context(powered_on(image, forwards=forwards))
        machine.call("open", settings, members)
        stores, config = {}, tenure.Config(**settings)
        for id in (2, 3):
            members = network.seen_from(id, addresses)
            stores[id] = tenure.open(folder / str(id), cluster="guest", member_id=id, members=members, config=config)
            stack.callback(stores[id].close, graceful=False)
        yield Group(machine, network, stores)


@pytest.mark.parametrize("settings", [MANUAL_SETTINGS, {"reads": "read_index"}], ids=["longer_timeout", "read_index"])
def test_documented_settings_prevent_stale_reads_after_vm_pause(image, tmp_path, settings):
    with running_group(image, tmp_path, settings) as group:
        assert list(itertools.islice(group.pauses(), 3)) == ["timeout"] * 3


@pytest.mark.parametrize("settings", [{}, {"election_timeout_s": 6}], ids=["defaults", "longer_timeout_alone"])
def test_other_settings_allow_stale_reads_after_vm_pause(image, tmp_path, settings):
    with running_group(image, tmp_path, settings) as group:
        assert "stale" in group.pauses()

"""A machine that looks at what the product leaves behind when it closes, or fails to open."""

import gc

from tests.virtual_time.driver import world
from tests.virtual_time.driver.findings import all_stacks, violation
from tests.virtual_time.driver.machine import Machine
from tests.virtual_time.driver.world import Step, wait_until

from tenure._process.background import background


class Host(Machine):
    """Its program tries again in the same process if opening fails, so a leaked lock or port would stop it."""

    def __init__(self, cluster, number: int, member_id: int) -> None:
        super().__init__(cluster, number, member_id)
        self._strikes_before_opening = None  # None unless it is opening

    def may_fail(self) -> bool:
        """A fault excuses only the attempt to open that it has struck."""
        if self._strikes_before_opening is None:
            return self.node.strikes > 0 or super().may_fail()
        return self.node.strikes > self._strikes_before_opening or any(self.node.shortages)

    def can_fault_explain(self, error: BaseException) -> bool:
        if self.cluster.fault.step is Step.ALLOCATION:
            return "memory" in str(error).lower() or "threads could not be started" in str(error)
        return super().can_fault_explain(error)

    def try_to_open(self) -> bool:
        self._strikes_before_opening = self.node.strikes
        is_open = super().try_to_open()
        self._strikes_before_opening = None
        if not is_open:
            self._expect_no_leftovers("a failed open")
        return is_open

    def check_after_close(self) -> None:
        self._expect_no_leftovers("close")

    def has_installed_snapshots(self) -> bool:
        return self.is_up and all(group.status().counters["snapshots_installed"] for group in self.engine.groups)

    def _leftovers(self) -> str:
        kept_sockets = 2 if background.__self__.get_if_created() else 0  # they wake the process's background thread
        counts = {
            "threads": self.count_other_threads(),
            "files": world.with_gil.sim_count_files(self.number),  # including the directory's lock
            "sockets": world.with_gil.sim_count_sockets(self.number) - kept_sockets,
        }
        return " and ".join(name for name, count in counts.items() if count)

    def _expect_no_leftovers(self, action: str) -> None:
        """An engine may keep its epoll and eventfd descriptors until it is freed, but nothing else."""
        wait_until(lambda: not self._leftovers(), 6)
        before_collection = self._leftovers()
        self.store = self.api = None
        gc.collect()
        gc.collect()  # for what the finalizers of the first collection have released
        if not wait_until(lambda: not self._leftovers(), 30):
            details = f"node {self.number}\n{all_stacks()}"
            violation("resources are never released", details, subject=f"{self._leftovers()} after {action}")
        elif before_collection:
            subject = f"{before_collection} after {action}"
            violation("only a garbage collection releases resources", f"node {self.number}", subject=subject)
        elif world.with_gil.sim_count_eventfds_and_epolls(self.number):
            violation("resources are never released", f"node {self.number}", subject=f"epoll or eventfd after {action}")

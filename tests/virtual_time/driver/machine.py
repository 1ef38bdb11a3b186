"""A machine whose process runs the product through its public API."""

import enum
import shutil
import time

from tests.virtual_time.driver import threads, world
from tests.virtual_time.driver.calls import Call
from tests.virtual_time.driver.findings import note, violation
from tests.virtual_time.driver.first_group import FirstGroupStore
from tests.virtual_time.driver.ledger import Ledger
from tests.virtual_time.driver.served import ServedMembers, connect_to_groups
from tests.virtual_time.driver.world import SECOND, Step, now, wait_until

import tenure
from tenure import errors
from tenure._store.machine import KeyValueMachine
from tenure.coordinator import ShardedCoordinator
from tenure.engine import NativeEngine, State
from tenure.replicated import Replicated

CLUSTER_NAME = "simulated"
REDIS_PORT = 7121
ADMIN_PORT = 7131
UPTIME_AFTER_BOOT = 5 * SECOND
FAULT_AFTERMATH = 60 * SECOND  # how long after a fault a member may still show as failed
OPEN_ERRORS = (errors.TenureError, OSError, RuntimeError, MemoryError)


class Phase(enum.Enum):
    DOWN = enum.auto()
    STARTING = enum.auto()
    UP = enum.auto()
    STOPPING = enum.auto()


def host_of(node: int) -> str:
    return f"127.0.0.{node}"


class Machine:
    """One node. With a `member_id` it runs a member, and without one it uses `tenure.connect`.

    Attributes:
        store: what the process has opened, and must close.
        api: what its clients call. It differs from `store` only with several groups.
        replicated_class: the code that the next process runs, in the deployment "class".
    """

    replicated_class: type = Ledger

    def __init__(self, cluster, number: int, member_id: int | None = None) -> None:
        self.cluster = cluster
        self.cluster_name = CLUSTER_NAME
        self.number = number
        self.member_id = member_id
        self.node = world.nodes[number]
        self.directory = f"/dev/shm/machines/{number}"
        self.address = f"{host_of(number)}:7101"
        self.admin_address = f"{host_of(number)}:{ADMIN_PORT}"
        self.peers: dict[int, str] = {}
        self.config = None
        self.paused_ns = 0
        self.lacked_resources_at = None
        self.affected_until = 0  # until then, its calls may fail because of its own fault
        self._reset_process()

    def _reset_process(self) -> None:
        self.phase = Phase.DOWN
        self.store = self.api = None
        self.calls: set[Call] = set()  # those in progress
        self.client_count = 0

    @property
    def engine(self) -> NativeEngine:
        return self.store.engine

    @property
    def is_up(self) -> bool:
        return self.phase is Phase.UP

    def is_leader(self) -> bool:
        return self.is_up and self.member_id is not None and self.engine.state is State.LEADER

    def has_failed(self) -> bool:
        if not self.is_up or self.member_id is None:
            return False
        return any(group.state is State.FAILED for group in self.engine.groups)

    def wants_calls(self) -> bool:
        return self.is_up and not self.cluster.is_ending

    def excused_ns(self) -> int:
        """Return for how long the simulation has kept this machine's threads from running."""
        return self.paused_ns + self.node.descheduled_ns + world.skipped_ns

    def note_lack_of_resources(self) -> None:
        self.lacked_resources_at = now() - world.skipped_ns

    def may_fail(self) -> bool:
        """Whether a present or recent fault gives the member a reason to fail."""
        if any(self.node.shortages) or self.node.countdowns[Step.DISK_ACCESS]:
            return True
        if self.lacked_resources_at is None:
            return False
        return now() - world.skipped_ns < self.lacked_resources_at + FAULT_AFTERMATH

    def can_fault_explain(self, error: BaseException) -> bool:
        """Whether this error of a failed open fits the fault. No fault damages files or spoils the arguments."""
        return not isinstance(error, errors.CorruptLog | errors.ForeignCluster | errors.InvalidArgument)

    # ---- starting

    def start(self) -> None:
        self.node.is_off = False
        self.phase = Phase.STARTING
        threads.spawn(self.number, self.run_process)

    def run_process(self) -> None:
        while not self.try_to_open():
            time.sleep(2)
        while self.node.lacks_threads_or_descriptors():  # the clients need both
            time.sleep(0.1)
        self.phase = Phase.UP
        note("is up")
        self.cluster.start_clients(self)

    def try_to_open(self) -> bool:
        try:
            self.store, self.api = self.open()
        except OPEN_ERRORS as error:
            note(f"cannot open: {error!r}")
            if not self.may_fail():
                violation("opening fails without a reason", error, subject=type(error).__name__)
            elif not self.can_fault_explain(error):
                violation("opening fails with the wrong error", error, subject=type(error).__name__)
            return False
        return True

    def open(self) -> tuple:
        """Return the values for `store` and `api`."""
        deployment = self.cluster.deployment
        redis = f"{host_of(self.number)}:{REDIS_PORT}"
        member = {"member_id": self.member_id, "members": self.peers, "config": self.config}
        admin = self.admin_address if self.cluster.has_admin_endpoints else None
        if self.member_id is None:
            store = self.connect()
        elif deployment == "served":
            store = ServedMembers(self)
            return store, store.api
        elif deployment == "open":
            store = tenure.open(self.directory, cluster=self.cluster_name, redis=redis, admin=admin, **member)
        elif deployment == "class":
            store = Replicated(self.replicated_class, self.directory, cluster=self.cluster_name, admin=admin, **member)
        else:
            options = {"groups": 3} if deployment == "groups" else {"redis": redis, "io_threads": 2}
            engine = NativeEngine(
                KeyValueMachine(), directory=self.directory, cluster_id=self.cluster_name, **member, **options
            )
            try:
                store = FirstGroupStore(engine)
                return store, ShardedCoordinator.over(engine).kv if deployment == "groups" else store
            except BaseException:
                engine.close()
                raise
        return store, store

    def connect(self):
        nodes, read_mostly = self.cluster.member_nodes, self.cluster.read_mostly
        if self.cluster.deployment == "served":
            return connect_to_groups(nodes, read_mostly)
        return tenure.connect([f"{host_of(node)}:{REDIS_PORT}" for node in nodes], read_mostly=read_mostly)

    # ---- stopping

    def kill(self, *, power_cut: bool = False) -> None:
        if self.phase is Phase.DOWN and not power_cut:
            return
        threads.kill(self.number, power_cut=power_cut, keep_alive=dict(vars(self)))
        self._reset_process()
        if power_cut:  # the monotonic clock starts again, and the wall clock is set correctly
            self.node.clock_offset = UPTIME_AFTER_BOOT - int(self.node.clock_rate * now())
            self.node.wall_clock_offset = world.WALL_CLOCK_START + now() - UPTIME_AFTER_BOOT

    def begin_stopping(self, *, graceful: bool = True) -> None:
        """Close the store while its clients continue. The process ends when they have noticed."""
        self.phase = Phase.STOPPING
        threads.spawn(self.number, self._close_and_exit, graceful)

    def _close_and_exit(self, graceful: bool) -> None:
        process = self.node.process

        def exit_process() -> None:
            if self.node.process == process:
                self.kill()

        options = {} if self.cluster.deployment == "class" else {"graceful": graceful}
        with Call(self, "close", 30):
            self.store.close(**options)
        note("has closed")
        wait_until(lambda: not self.client_count, 120)
        self.check_after_close()
        threads.in_background(exit_process)

    def check_after_close(self) -> None:
        if self.cluster.is_ending and not wait_until(lambda: self.count_other_threads() == 0, 30):
            violation("threads outlive close", f"node {self.number}")

    def count_other_threads(self) -> int:
        """Must be called from this machine."""
        return world.with_gil.sim_count_threads(self.number) - 1

    def lose_disk(self) -> None:
        self.cluster.replaceable_directories.add(self.directory)
        self.kill(power_cut=True)
        shutil.rmtree(self.directory, ignore_errors=True)

    # ---- an operator's calls

    def operate(self, method: str, *arguments) -> bool:
        """Call a method of the engine in this machine's process, and return whether it succeeded."""
        if not self.is_up or self.member_id is None:
            return False
        engine = self.engine

        def call() -> bool:
            try:
                getattr(engine, method)(*arguments, timeout=5)
            except (errors.TenureError, MemoryError) as error:
                note(f"{method}{arguments}: {error!r}")
                return False
            return True

        try:
            return bool(threads.run_on(self.number, call))
        except TimeoutError:
            violation("an operator's call never ends", f"node {self.number}", subject=method)
            return False

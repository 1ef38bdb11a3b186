"""A cluster of subprocesses that tests can start, kill, freeze, resume and partition.

A cluster owns the processes, their directories and logs, and the network between them. Use it from the test's main
thread: a member dies with the thread that started it.
"""

import abc
import contextlib
import json
import os
import select
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import Any, Self
lazy from collections.abc import Iterable, Sequence

from tests.harness import waiting
from tests.harness.cluster import Cluster, MemberState
from tests.harness.member_connection import Connection, NoAnswerError
from tests.harness.netns import Namespaces
from tests.harness.network import Network
from tests.harness.ports import free_addresses, free_port
from tests.harness.processes import PACKAGES, Process, tail
from tests.harness.timing import STABLE, settings_of
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wall_clocks import WallClock

lazy from tenure.config import Config

PROGRAM = Path(__file__).with_name("member_process.py")
LIFETIME_S = 1800
POWER_LOSS = {"TENURE_STORAGE_FAULTS": "hold_unsynced"}  # an `environment` in which a kill loses unsynced writes
TEMPORARY_REFUSALS = {  # retryable errors of a membership change
    *("not_leader", "change_in_progress", "learner_behind", "would_lose_quorum"),
    *("proposal_refused", "overloaded", "timeout"),
}


class MemberProcess(Process):
    """A process that prints one line of JSON when it is ready.

    Attributes:
        ready: that line; empty until `wait_ready` has returned.
    """

    def __init__(self, command: Sequence[object], **options: Any) -> None:
        self.spawned_ns = time.monotonic_ns()
        self.ready: dict[str, Any] = {}
        super().__init__(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, **options)

    def wait_ready(self) -> Self:
        readable = select.poll()
        readable.register(self.stdout, select.POLLIN)
        assert readable.poll(1000 * HANG_S), f"the member is not ready\n{self.describe()}"
        self.ready = json.loads(self.read_line())
        return self


class MemberProcesses(Cluster):
    """The base class of `ProcessCluster` and `ServedCluster`. Entering the `with` block starts the members.

    Attributes:
        members: the ids that belong to the cluster, whether they run or not.
        processes: the last process of each member.
    """

    def __init__(self, folder: Path, size: int) -> None:
        self.folder = folder
        self.members = tuple(range(1, size + 1))
        self.processes: dict[int, MemberProcess] = {}
        self._running: set[int] = set()
        folder.mkdir(parents=True, exist_ok=True)
        waiting.running.add(self)

    def __enter__(self) -> Self:
        """Start the members, and wait until all of them know their leader."""
        try:
            self.start_all()
            self.follower_ids()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is not None:
            for id in self.processes:
                print(f"---- the log of member {id}\n{tail(self.log(id))}")
        self.close()

    def close(self) -> None:
        waiting.running.discard(self)
        for id in self.processes:
            self.kill(id)

    @abc.abstractmethod
    def launch(self, id: int) -> MemberProcess:
        """Create a member's process."""

    @abc.abstractmethod
    def status(self, id: int) -> dict[str, Any] | None:
        """The member's status, or None if it does not answer."""

    def log(self, id: int) -> Path:
        return self.folder / f"member-{id}.log"

    def running(self) -> list[int]:
        return sorted(self._running)

    def others(self, *ids: int) -> tuple[int, ...]:
        """Return all members except `ids`."""
        return tuple(id for id in self.members if id not in ids)

    def spawn(self, id: int) -> MemberProcess:
        """Start a member's process without waiting for it. It does not count as running."""
        if id in self.processes:
            assert self.processes[id].poll() is not None, f"member {id} is already running"
            self.kill(id)
        self.processes[id] = self.launch(id)
        return self.processes[id]

    def start(self, id: int) -> MemberProcess:
        self.start_all([id])
        return self.processes[id]

    def start_all(self, ids: Iterable[int] | None = None) -> None:
        """Start these members (default: all) concurrently."""
        for id, process in {id: self.spawn(id) for id in ids or self.members}.items():
            process.wait_ready()
            self._running.add(id)

    def stop(self, id: int) -> None:
        self._running.discard(id)
        code = self.processes[id].stop()
        self.kill(id)
        assert code == 0, f"member {id} ended with {code}\n{tail(self.log(id))}"

    def kill(self, id: int) -> None:
        self._running.discard(id)
        self.processes[id].end()

    def freeze(self, id: int) -> None:
        """Send SIGSTOP, and wait until every thread has stopped."""
        self._running.discard(id)
        self.processes[id].freeze()

    def resume(self, id: int) -> None:
        self.processes[id].resume()
        self._running.add(id)

    def leaders(self, among: Iterable[int] | None = None) -> dict[int, int]:
        """Map each member that considers itself leader to its term."""
        return {id: state.term for id, state in self._states(among).items() if state.leader == id}

    def describe(self) -> str:
        """Return the members' states. `Process.describe` adds their logs."""
        return "\n".join(f"---- member {id}: {state}" for id, state in self._states().items())


class ProcessCluster(MemberProcesses):
    """Members that run `member_process.py`, serving both test requests and Redis clients.

    Changes to the attributes take effect when a member next starts.

    Attributes:
        config: the settings. By default, there is no trial period after an upgrade.
        addresses: for each member, the addresses of all members that it is given.
        packages: for each member, where it imports tenure from.
        identities: member id overrides, by process key.
    """

    def __init__(
        self,
        folder: Path,
        size: int = 3,
        *,
        config: Config = STABLE,
        machine: str | None = None,
        io_threads: int = 0,
        network: str | None = None,
        wall_clocks: bool = False,
        environment: dict[str, str] | None = None,
        packages: Path = PACKAGES,
        lifetime_s: int = LIFETIME_S,
    ) -> None:
        """Prepare the members.

        Args:
            machine: "FILE:CLASS" of a state machine in Python, in place of the key-value store and its Redis clients.
            io_threads: the number of Redis I/O threads.
            network: "proxy" or "netns", so that links can be cut and slowed.
            wall_clocks: gives each member a wall clock that the test can set, in `clocks`.
            lifetime_s: seconds until a member's process exits by itself.
        """
        super().__init__(folder, size)
        self.config, self.machine, self.io_threads, self.lifetime_s = config, machine, io_threads, lifetime_s
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("TENURE_", "PYTEST_"))}
        self.environment = inherited | (environment or {})
        self.packages = dict.fromkeys(self.members, packages)
        self.directories = {id: folder / f"member-{id}" for id in self.members}
        self.identities: dict[int, int] = {}
        self.clocks = {id: WallClock(folder, id) for id in self.members} if wall_clocks else {}
        self.redis_ports = {id: free_port() for id in self.members}
        self.network: Network | Namespaces | None = None
        self._founders = self.members
        self._settings: dict[str, Any] = {}  # overrides required by the network
        self._connections: dict[int, Connection] = {}
        own = free_addresses(self.members)
        if network == "netns":
            self.network, self._settings = Namespaces(self.members), {"insecure": True}
            own = {id: address.replace("127.0.0.1", Namespaces.host(id)) for id, address in own.items()}
        self.addresses = {id: dict(own) for id in self.members}
        if network == "proxy":
            self.network, self._settings = Network(), {"tells_address": False}
            self.addresses = {id: self.network.seen_from(id, own) for id in self.members}

    def close(self) -> None:
        super().close()
        if self.network is not None:
            self.network.close()

    # ---- starting and stopping

    def settings(self, id: int) -> dict[str, Any]:
        # In network namespaces, the default for `reads` would depend on the machine that runs the tests.
        return {"upgrade_trial_s": 0.001, "reads": "lease"} | settings_of(self.config) | self._settings

    def options(self, id: int) -> dict[str, object]:
        """Return the options for `member_process.py`. None omits an option."""
        return {
            "--directory": self.directories[id],
            "--id": self.identities.get(id, id),
            "--members": json.dumps(self.addresses[id]),
            "--bootstrap": None if self.members == self._founders else json.dumps(self._founders),
            "--config": json.dumps(self.settings(id)),
            "--machine": self.machine,
            "--redis": None if self.machine else f"127.0.0.1:{self.redis_ports.get(id, 0)}",
            "--io-threads": self.io_threads,
            "--lifetime": self.lifetime_s,
        }

    def program(self, id: int) -> Path:
        return PROGRAM

    def launch(self, id: int) -> MemberProcess:
        prefix = self.network.command(id) if isinstance(self.network, Namespaces) else []
        options = [part for option in self.options(id).items() if option[1] is not None for part in option]
        environment = self.environment | {"PYTHONPATH": str(self.packages.get(id, PACKAGES))}
        if id in self.clocks:
            environment |= self.clocks[id].environment()
        # The listener is created here, so that it stays in this process's network namespace.
        with socket.create_server(("127.0.0.1", free_port()), backlog=256) as listener:
            return MemberProcess(
                [*prefix, sys.executable, "-P", self.program(id), *options, "--door", listener.fileno()],
                log=self.log(id),
                env=environment,
                pass_fds=(listener.fileno(),),
            )

    def kill(self, id: int) -> None:
        self._disconnect(id)
        super().kill(id)

    def add(self, id: int) -> None:
        """Start a new member. Call `change` to add it to the group."""
        self.addresses[id] = next(iter(self.addresses.values())) | free_addresses([id])
        self.directories[id] = self.folder / f"member-{id}"
        self.members = (*self.members, id)
        self.start(id)

    def drop(self, id: int) -> None:
        """Stop a member that the group has removed."""
        self.members = self.others(id)
        self.stop(id)

    def refused_start(self, id: int) -> str:
        """Start a member that must refuse to start. Returns its output."""
        offset = self.log(id).stat().st_size
        code = self.spawn(id).wait(HANG_S)
        self.kill(id)
        text = self.log(id).read_bytes()[offset:].decode()
        assert code == 1, f"ended with {code}: {text}"
        return text

    # ---- requests

    def port(self, id: int) -> int:
        """Return the member's control port, or 0 (connection refused) while it is starting."""
        return self.processes[id].ready.get("port", 0) if id in self.processes else 0

    def connect(self, id: int) -> Connection:
        return Connection(self.port(id))

    def ask(self, id: int, **request: Any) -> dict[str, Any]:
        """Send a control request over a persistent connection."""
        if id not in self._connections:
            self._connections[id] = self.connect(id)
        try:
            return self._connections[id].ask(**request)
        except NoAnswerError:
            self._disconnect(id)
            raise

    def _disconnect(self, id: int) -> None:
        if connection := self._connections.pop(id, None):
            connection.close()

    def status(self, id: int) -> dict[str, Any] | None:
        if id in self._running:
            with contextlib.suppress(NoAnswerError):
                answer = self.ask(id, op="status")
                return answer if answer["status"] == "ok" else None
        return None

    def state(self, id: int) -> MemberState | None:
        if (status := self.status(id)) is None:
            return None
        leads = status["state"] == "leader"
        return MemberState(
            status["term"],
            id if leads else status["leader"] if status["leader"] != id else None,
            leads and status.get("is_serving", status["lease_ns"] > 0),  # missing in the first release
            max(status["last"], status["applied_after"]),
            status["applied"],
            status["state_hash"],
        )

    def campaign(self, id: int) -> None:
        self.ask(id, op="campaign")

    # ---- leaders and members

    def lead_with(self, id: int) -> None:
        """Transfer leadership until this member leads."""

        def leads() -> bool:
            if (leader := self.leader_id()) != id:
                self.ask(leader, op="transfer", target=id, timeout=2.0)
            return leader == id

        wait_until(leads, f"member {id} leads")

    def catch_up(self, id: int) -> None:
        """Wait until a member has applied what is committed now."""
        index = wait_until(lambda: self.status(self.leader_id()))["commit"]
        wait_until(lambda: (self.status(id) or {}).get("applied", -1) >= index, f"member {id} has caught up")

    def change(self, *changes: dict[str, Any]) -> dict[str, Any]:
        """Change the membership through the leader, retrying transient errors. Returns the voters and learners.

        Each change is a dict with `change`, `id` and `address`. Unknown outcomes are resolved by querying the leader.
        """
        roles = {"ADD_LEARNER": "learners", "DEMOTE": "learners", "REMOVE": None}
        goal = {one["id"]: roles.get(one["change"], "voters") for one in changes}

        def made() -> dict[str, Any] | None:
            found = self.ask(self.leader_id(), op="group")
            role_of = {id: name for name in ("voters", "learners") for id in found[name]}
            is_done = all(role_of.get(id) == role for id, role in goal.items()) and not found["joint"]
            return found if is_done else None

        def attempt() -> dict[str, Any] | None:
            if found := made():
                return found
            answer = self.ask(self.leader_id(), op="change", changes=changes)
            found = made()  # an earlier attempt may have taken effect meanwhile
            assert found or answer["status"] != "fail" or answer["code"] in TEMPORARY_REFUSALS, answer
            return found

        return wait_until(attempt, f"the group is changed by {changes}")

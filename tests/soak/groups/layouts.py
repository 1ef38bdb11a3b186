"""The two ways to run three groups, each with three members and three tellers, on a network that can be cut."""

import abc
import dataclasses
import itertools
import json
import os
import sys
from pathlib import Path
from typing import Any
lazy from collections.abc import Sequence

from tests.harness.network import Network
from tests.harness.ports import free_addresses
from tests.harness.process_cluster import MemberProcess, MemberProcesses
from tests.harness.processes import PACKAGES
from tests.harness.served_groups import ServedGroups
from tests.harness.timing import FAILOVER, settings_of
from tests.harness.waiting import HANG_S, wait_until

from tenure.admin import ask_status
from tenure.errors import TenureError

GROUPS = 3
ROOT = Path(__file__).parents[3]
CONFIG = dataclasses.replace(FAILOVER, tells_address=False, upgrade_trial_s=0.001)


class Tellers(MemberProcesses):
    """Processes that run `teller.py`. Each has one history file, and a new seed at each start."""

    def __init__(self, folder: Path, seed: int, addresses: str = "") -> None:
        super().__init__(folder, 3)
        self._addresses, self._seeds = addresses, (f"{seed}.{start}" for start in itertools.count())

    def history(self, id: int) -> Path:
        return self.folder / f"history-{id}.jsonl"

    def program(self, id: int) -> list[str]:
        return ["tests.soak.groups.teller", self._addresses]

    def launch(self, id: int) -> MemberProcess:
        command = [sys.executable, "-m", *self.program(id), self.history(id), next(self._seeds)]
        return MemberProcess(command, log=self.log(id), env=os.environ | {"PYTHONPATH": f"{PACKAGES}:{ROOT}"})

    def status(self, id: int) -> dict[str, Any] | None:
        return None

    def state(self, id: int) -> None:
        return None

    def campaign(self, id: int) -> None:
        """Do nothing: elections happen by themselves."""


class Hosts(Tellers):
    """Tellers that run `host.py`, and so are the members too."""

    def __init__(self, folder: Path, seed: int, network: Network, reads: str) -> None:
        super().__init__(folder, seed)
        self.admins, peers = free_addresses(self.members), free_addresses(self.members)
        self._peers, self._reads = {id: network.seen_from(id, peers) for id in self.members}, reads

    def program(self, id: int) -> list[str]:
        settings = {
            "directory": str(self.folder / f"member-{id}"),
            "cluster_id": "bank",
            "member_id": id,
            "groups": GROUPS,
            "members": self._peers[id],
            "admin": self.admins[id],
            "config": settings_of(CONFIG) | {"reads": self._reads},
        }
        return ["tests.soak.groups.host", json.dumps(settings)]

    def status(self, id: int) -> dict[str, Any] | None:
        try:
            return ask_status(self.admins[id], timeout=HANG_S)
        except TenureError, OSError:
            return None


class Layout(abc.ABC):
    """The processes of a run.

    Attributes:
        restored_groups: the `group` with which to restore each part of a backup.
    """

    members: MemberProcesses
    tellers: Tellers
    restored_groups: Sequence[int | None]

    def __init__(self) -> None:
        self.network = Network()

    def close(self) -> None:
        self.tellers.close()
        self.members.close()
        self.network.close()

    @abc.abstractmethod
    def start(self) -> None: ...

    @abc.abstractmethod
    def members_of(self, group: int) -> Sequence[int]: ...

    @abc.abstractmethod
    def leader_of(self, group: int) -> int: ...

    @abc.abstractmethod
    def backup_options(self) -> list[str]:
        """Return the options that name the store for `tenure backup`."""


class OneProcess(Layout):
    restored_groups = (None,)

    def __init__(self, folder: Path, seed: int, reads: str) -> None:
        super().__init__()
        self.members = self.tellers = self._hosts = Hosts(folder, seed, self.network, reads)

    def start(self) -> None:
        self.members.start_all()

    def members_of(self, group: int) -> Sequence[int]:
        return self.members.members

    def leader_of(self, group: int) -> int:
        def found() -> int | None:
            statuses = {id: self.members.status(id) for id in self.members.running()}
            return next((id for id, one in statuses.items() if one and one["groups"][group]["state"] == "leader"), None)

        return wait_until(found, f"group {group} has a leader")

    def backup_options(self) -> list[str]:
        return [part for address in self._hosts.admins.values() for part in ("--admin", address)]


class SeparateProcesses(Layout):
    restored_groups = range(GROUPS)

    def __init__(self, folder: Path, seed: int, reads: str) -> None:
        super().__init__()
        self.members = self._store = store = ServedGroups(
            folder / "members", (3,) * GROUPS, config=dataclasses.replace(CONFIG, reads=reads)
        )
        self.tellers = Tellers(folder / "tellers", seed, store.addresses())
        for ids in store.groups:
            for id in ids:
                peers = self.network.seen_from(id, {other: store.address(other, "peer") for other in ids})
                store.changes = {other: {"peer": address} for other, address in peers.items()}
                store.arguments[id][0] = str(store.write(store.folder / f"member-{id}.toml"))

    def start(self) -> None:
        self.members.start_all()
        self.tellers.start_all()

    def members_of(self, group: int) -> Sequence[int]:
        return self._store.groups[group]

    def leader_of(self, group: int) -> int:
        return self._store.leader_of(group)

    def backup_options(self) -> list[str]:
        return ["--url", str(self._store.file)]


LAYOUTS = {"one_process": OneProcess, "separate_processes": SeparateProcesses}

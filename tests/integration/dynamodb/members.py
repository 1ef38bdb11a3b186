"""Three member processes that serve DynamoDB clients, behind a load balancer as in production."""

from __future__ import annotations

import signal
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import boto3
from botocore.config import Config
from tests.harness.dynamo import CREDENTIALS
from tests.harness.ports import free_ports
from tests.harness.waiting import wait_until
from tests.integration.cli.processes import FAST, NO_ANSWER, Served

if TYPE_CHECKING:
    from pathlib import Path

IDS = (1, 2, 3)


class Members:
    """A context manager."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        ports = free_ports(9)
        self.peers, self.admins, self.ports = (dict(zip(IDS, ports[at : at + 3], strict=True)) for at in (0, 3, 6))
        self.served: dict[int, Served] = {}

    def __enter__(self) -> Members:
        try:
            with ThreadPoolExecutor(len(IDS)) as pool:
                list(pool.map(self.start, IDS))
            self.leader()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for one in self.served.values():
            one.clean_up()

    def start(self, id: int) -> None:
        places = [f"{one}=127.0.0.1:{self.peers[one]},admin=127.0.0.1:{self.admins[one]}" for one in IDS]
        self.served[id] = Served(
            *("--id", str(id), "--cluster", "tables", "--directory", str(self.directory / str(id))),
            *(part for place in places for part in ("--member", place)),
            *("--dynamodb", f"127.0.0.1:{self.ports[id]}"),
            *(part for name, value in FAST.items() for part in ("--set", f"{name}={value}")),
            log=self.directory / f"{id}.log",
        )

    def leader(self) -> int:
        """The leader, once there is one."""

        def leads() -> int:
            return next((id for id in IDS if self.runs(id) and self.served[id].status()["state"] == "leader"), 0)

        return wait_until(leads, "a leader", ignoring=NO_ANSWER)

    def runs(self, id: int) -> bool:
        return self.served[id].process.poll() is None

    def kill(self, id: int) -> None:
        self.served[id].end(signal.SIGKILL)
        self.served[id].clean_up()

    def hashes(self) -> set[str]:
        """The members' state hashes, once all have applied the same entries."""

        def settled() -> set[str]:
            found = [self.served[id].status() for id in IDS]
            same = len({one["applied_index"] for one in found}) == 1
            return {one["state_hash"] for one in found} if same else set()

        return wait_until(settled, "members that have applied the same", ignoring=NO_ANSWER)


def client(port: int, **settings):
    """A default boto3 client, with a shorter read timeout so that a silent member does not block it for a minute."""
    return boto3.client(
        "dynamodb", endpoint_url=f"http://127.0.0.1:{port}", config=Config(read_timeout=20, **settings), **CREDENTIALS
    )

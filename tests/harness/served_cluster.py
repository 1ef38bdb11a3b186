"""A cluster of `tenure serve` processes that share one settings file."""

import json
import os
from typing import Any
lazy from collections.abc import Mapping, Sequence
lazy from pathlib import Path

from tests.harness.cluster import MemberState
from tests.harness.ports import free_port
from tests.harness.process_cluster import MemberProcess, MemberProcesses
from tests.harness.processes import PACKAGES, TENURE
from tests.harness.timing import STABLE, settings_of
from tests.harness.waiting import HANG_S

from tenure.admin import ask_status, client_tls
from tenure.errors import TenureError
lazy from tenure.config import Config


class ServedCluster(MemberProcesses):
    """A cluster that elects its first leader immediately. Later elections need a transfer or a timeout.

    Attributes:
        file: the initial members' settings file.
        arguments: each member's `tenure serve` arguments.
        program: the `tenure` command that the members run.
    """

    program: Sequence[str] = TENURE

    def __init__(
        self,
        folder: Path,
        size: int = 3,
        *,
        config: Config = STABLE,
        front_ends: Sequence[str] = ("redis",),
        settings: Mapping[str, str] | None = None,
    ) -> None:
        """`front_ends` may include "redis" and "dynamodb". `settings` become top-level keys in cluster.toml."""
        super().__init__(folder, size)
        self.file = folder / "cluster.toml"
        self.arguments = {id: [str(self.file), "--id", str(id)] for id in self.members}
        authority = (settings or {}).get("authority_file")
        self._tls = None if authority is None else client_tls(authority)
        self._ports: dict[tuple[int, str], int] = {}
        lines = [*toml({"cluster": "test", **(settings or {})}), "[config]", *toml(settings_of(config))]
        for id in self.members:
            addresses = {name: self.address(id, name) for name in ("peer", "admin", *front_ends)}
            lines += [f"[members.{id}]", *toml({"directory": str(folder / str(id)), **addresses})]
        self.file.write_text("\n".join(lines) + "\n")

    def port(self, id: int, listener: str) -> int:
        """Return the port for "peer", "admin" or a front end, allocating it on first use."""
        if (id, listener) not in self._ports:
            self._ports[id, listener] = free_port()
        return self._ports[id, listener]

    def address(self, id: int, listener: str) -> str:
        return f"127.0.0.1:{self.port(id, listener)}"

    def launch(self, id: int) -> MemberProcess:
        environment = os.environ | {"PYTHONPATH": str(PACKAGES)}
        command = [*self.program, "serve", *self.arguments[id], "--until-input-ends"]  # exit when this process does
        return MemberProcess(command, log=self.log(id), env=environment)

    def status(self, id: int) -> dict[str, Any] | None:
        try:
            return ask_status(self.address(id, "admin"), timeout=HANG_S, tls=self._tls)
        except TenureError, OSError:
            return None

    def state(self, id: int) -> MemberState | None:
        """Return the member's state. Queries twice, since the hash and indexes are not read atomically."""
        first, second = self.status(id), self.status(id)
        if not (first and second and "term" in first and "term" in second):
            return None
        leads = second["state"] == "leader"
        return MemberState(
            second["term"],
            id if leads else second["leader"],
            leads and (second["lease_remaining_ns"] > 0 or not second["lease_duration_ns"]),
            second["last_index"],
            first["applied_index"],
            first["state_hash"],
        )

    def campaign(self, id: int) -> None:
        """Do nothing. `tenure serve` cannot force an election, so `elect` waits for one."""


def toml(values: Mapping[str, Any]) -> list[str]:
    return [f"{name} = {json.dumps(value)}" for name, value in values.items()]

"""Three members that behave like StatefulSet pods: fixed names, changing addresses, no DNS record while down."""

import json
import subprocess

import pytest
from tests.harness.names import Names, own_names
from tests.harness.ports import free_ports
from tests.harness.served_cluster import toml
from tests.harness.timing import STABLE, settings_of
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import NO_ANSWER

from .processes import Served, tenure

PODS = (1, 2, 3)


class Pods:
    """A pod gets a new IP address on each start, discoverable only through DNS."""

    def __init__(self, names: Names) -> None:
        self.names = names
        self.starts = 0
        self.port, self.redis, *admins = free_ports(5)
        self.admins = dict(zip(PODS, admins, strict=True))
        self.running: dict[int, Served] = {}
        lines = [
            'cluster = "pods"',
            "[config]",
            "insecure = true",
            *toml(settings_of(STABLE)),
        ]
        for id in PODS:
            lines += [f"[members.{id}]", f'peer = "pod-{id}.test:{self.port}"', f'redis = "pod-{id}.test:{self.redis}"']
            lines += [f'admin = "127.0.0.1:{self.admins[id]}"', f'directory = "{names.folder}/{id}"']
        self.file = names.folder / "cluster.toml"
        self.file.write_text("\n".join(lines))

    def start(self, id: int) -> None:
        self.starts += 1
        address = f"127.7.{self.starts}.{id}"
        self.names.set({f"pod-{id}.test": address})
        self.running[id] = Served(
            str(self.file), "--id", str(id), "--listen", f"{address}:{self.port}",
            "--redis-listen", f"{address}:{self.redis}", log=self.names.folder / f"{id}.log",
        )  # fmt: skip
        self.running[id].address = address

    def stop(self, id: int) -> None:
        assert self.running[id].end() == 0
        self.running.pop(id).clean_up()
        self.names.set({f"pod-{id}.test": None})

    def whole(self) -> None:
        found = tenure("status", "--wait", "60", *(f"127.0.0.1:{self.admins[id]}" for id in self.running))
        assert found.returncode == 0, found.stdout + found.stderr

    def count(self) -> list[int]:
        """Increment a counter through each member."""
        asked = (["redis-cli", "-h", one.address, "-p", str(self.redis), "incr", "n"] for one in self.running.values())
        return [int(subprocess.run(one, capture_output=True, timeout=HANG_S, check=True).stdout) for one in asked]

    def end(self) -> None:
        for one in self.running.values():
            one.clean_up()


@pytest.mark.long
@own_names
def test_cluster_survives_ordered_startup_and_a_rolling_restart_with_new_addresses(names: Names) -> None:
    pods = Pods(names)
    try:
        pods.start(1)

        def peer_errors():
            return {one["id"]: one["trouble"] for one in pods.running[1].status()["peers"]}

        wait_until(
            lambda: peer_errors() == {2: "name_unknown", 3: "name_unknown"},
            "the first pod says whom it looks for",
            ignoring=NO_ANSWER,
        )
        assert pods.running[1].ready["redis"] == f"pod-1.test:{pods.redis}"
        pods.start(2)
        pods.start(3)
        pods.whole()
        assert pods.count() == [1, 2, 3]
        for turn, id in enumerate(reversed(PODS), 1):
            pods.stop(id)
            pods.start(id)
            pods.whole()
            assert sorted(pods.count()) == [3 * turn + 1, 3 * turn + 2, 3 * turn + 3]
        told = json.loads(tenure("members", "list", "--json", "--admin", f"127.0.0.1:{pods.admins[1]}").stdout)
        assert [one["address"] for one in told["members"]] == [f"pod-{id}.test:{pods.port}" for id in PODS]
    finally:
        pods.end()

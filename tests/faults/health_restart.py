"""An orchestrator-style rolling restart: the next member is stopped as soon as `/health` returns 200."""

import contextlib
import dataclasses
import http.client
import itertools
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
lazy from pathlib import Path

from tests.harness.process_cluster import MemberProcess
from tests.harness.processes import PACKAGES, TENURE
from tests.harness.served_cluster import ServedCluster
from tests.harness.speed import took_less
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Wire

import tenure

CONFIG = dataclasses.replace(STABLE, election_timeout_s=1.0)
FAILOVER_S = 2 * CONFIG.election_timeout_s
VALUE = os.urandom(100_000)


class Deployment(ServedCluster):
    """A cluster in which `packages` selects the build that each member starts with."""

    def __init__(self, folder: Path, packages: Path) -> None:
        super().__init__(folder, config=CONFIG)
        self.packages = dict.fromkeys(self.members, packages)

    def launch(self, id: int) -> MemberProcess:
        command = [*TENURE, "serve", *self.arguments[id], "--until-input-ends"]
        return MemberProcess(command, log=self.log(id), env=os.environ | {"PYTHONPATH": str(self.packages[id])})

    def is_healthy(self, id: int) -> bool:
        connection = http.client.HTTPConnection("127.0.0.1", self.port(id, "admin"), timeout=HANG_S)
        with contextlib.closing(connection), contextlib.suppress(OSError):
            connection.request("GET", "/health")
            return connection.getresponse().status == 200
        return False

    def change_password(self, former: str, password: str) -> None:
        """Change the password. Tries both passwords, so a retry after an unknown outcome works."""

        def is_changed() -> bool:
            with Wire(self.port(self.leader_id(), "redis")) as wire:
                wire.run(f"AUTH default {former}; AUTH default {password}")
                return not isinstance(wire.call("ACL", "SETUSER", "default", "resetpass", f">{password}"), Error)

        wait_until(is_changed)


def intrude(deployment: Deployment, id: int, is_over: threading.Event) -> int:
    """Keep trying the revoked password at a member of this build. Returns the number of attempts."""
    attempts = 0
    while not is_over.wait(0.002):
        if deployment.packages[id] == PACKAGES:
            with contextlib.suppress(OSError, EOFError), Wire(deployment.port(id, "redis")) as wire:
                wire.pipeline(
                    "AUTH default leaked; SET intruder 1; GET filler/0"
                    if attempts % 2
                    else "PING; GET filler/0; SET intruder 1"
                )
                replies = [wire.reply() for _ in range(3)]
                assert all(isinstance(reply, Error) for reply in replies[1:]), f"member {id} let the intruder in"
                attempts += 1
    return attempts


def write(store: tenure.Store, keys: int, instants: list[float], is_over: threading.Event) -> None:
    """Overwrite large values, so that a stopped member has much to catch up on. No call may fail."""
    for number in itertools.count():
        store.set(f"filler/{number % keys}", VALUE)
        instants.append(time.monotonic())
        if is_over.wait(0.005):
            return


def restart_by_health(folder: Path, megabytes: int, former: Path = PACKAGES) -> None:
    """Upgrade three members from build `former` under load, while a client tries a revoked password."""
    keys, instants, is_over = megabytes * 10**6 // len(VALUE), [], threading.Event()
    with Deployment(folder, former) as deployment, ThreadPoolExecutor(4) as pool:
        addresses = ",".join(deployment.address(id, "redis") for id in deployment.members)
        deployment.change_password("none", "leaked")
        with tenure.connect(addresses, password="leaked", timeout=HANG_S) as store:
            for number in range(keys):
                store.set(f"filler/{number}", VALUE)
        deployment.change_password("leaked", "fresh")
        deployment.converge()  # earlier releases assume that their local ACL is up to date

        def await_writes(count: int) -> None:
            goal = len(instants) + count
            wait_until(lambda: len(instants) >= goal or (writer.done() and writer.result()))

        with tenure.connect(addresses, password="fresh", timeout=HANG_S) as store:
            writer = pool.submit(write, store, keys, instants, is_over)
            intruders = [pool.submit(intrude, deployment, id, is_over) for id in deployment.members]
            try:
                await_writes(10)
                for id in deployment.members:
                    deployment.stop(id)
                    deployment.packages[id] = PACKAGES
                    await_writes(keys // 4)
                    deployment.start(id)
                    wait_until(lambda id=id: deployment.is_healthy(id), f"member {id} is healthy")
                await_writes(10)
            finally:
                is_over.set()
            writer.result()
            attempts = [one.result() for one in intruders]
            assert store.get("intruder") is None
    gap_s = max(later - earlier for earlier, later in itertools.pairwise(instants))
    print(f"{len(instants)} writes, at most {gap_s:.2f} s apart; the intruder's attempts: {attempts}")
    assert all(attempts[:2])
    took_less(gap_s, FAILOVER_S)

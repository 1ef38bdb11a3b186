"""Three instances of `web_app.py`, each a gunicorn with four workers that share one member."""

import contextlib
import http.client
import sys
from pathlib import Path
lazy from collections.abc import Iterator, Sequence

from tests.harness.ports import free_addresses
from tests.harness.processes import Process
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import keepers

WORKERS = 4


class Instance:
    def __init__(self, folder: Path, id: int, address: str, members: Sequence[str], max_requests: int) -> None:
        self.folder = folder / f"instance-{id}"
        self.folder.mkdir()
        self.log = self.folder / "log"
        self.address = address
        self.command = [
            *(
                sys.executable,
                "-m",
                "gunicorn",
                "tests.faults.web_app:app",
                f"--bind={address}",
                f"--timeout={HANG_S:.0f}",
            ),
            *(f"--workers={WORKERS}", f"--max-requests={max_requests}", f"--max-requests-jitter={max_requests // 2}"),
            *(
                f"--pythonpath={Path(__file__).parents[2]}",
                f"--env=MEMBER_ID={id}",
                f"--env=MEMBERS={','.join(members)}",
            ),
        ]
        self.start()

    def start(self) -> None:
        self.process = Process(self.command, log=self.log, cwd=self.folder, start_new_session=True)

    def ask(self, path: str) -> int:
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=HANG_S)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            assert response.status == 200, f"{path}: {response.status}\n{self.log.read_text()[-4000:]}"
            return int(response.read())

    def wait_until_ready(self) -> None:
        def answers(path: str) -> bool:
            with contextlib.suppress(ConnectionRefusedError, AssertionError):
                return self.ask(path) >= 0
            return False

        wait_until(lambda: answers("/exact"), f"{self.folder} can read from the store")

    def stop(self) -> None:
        assert self.process.stop() == 0
        wait_until(lambda: not keepers(self.folder), "the keeper ends")
        self.kill()

    def kill(self) -> None:
        self.process.end()


@contextlib.contextmanager
def web_service(folder: Path, *, max_requests: int = 0) -> Iterator[list[Instance]]:
    """Yield the running instances. Workers are recycled after about `max_requests` requests, unless it is 0."""
    addresses = list(free_addresses(range(6)).values())
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(wait_until, lambda: not keepers(folder), "the keepers end")
        instances = []
        for id, address in enumerate(addresses[:3], 1):
            instances.append(Instance(folder, id, address, addresses[3:], max_requests))
            cleanup.callback(instances[-1].kill)
        for instance in instances:
            instance.wait_until_ready()
        yield instances

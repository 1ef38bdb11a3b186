"""A service of three instances with four gunicorn workers each loses no request to restarts and recycled workers."""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor
lazy from pathlib import Path

import pytest
from tests.faults.web_service import Instance, web_service
from tests.harness.waiting import wait_until
from tests.integration.sharing.workers import keepers


class Traffic:
    """Requests to one instance, none of which is retried."""

    def __init__(self, pool: ThreadPoolExecutor, instance: Instance, orders: list[int]) -> None:
        self.draining = threading.Event()
        self.client = pool.submit(self.run, instance, orders)

    def run(self, instance: Instance, orders: list[int]) -> None:
        while not self.draining.wait(0.05):
            orders.append(instance.ask("/order"))
            release = instance.ask("/release")
            assert instance.ask("/flag") >= release, "the workers of a machine see each other's writes at once"

    def drain(self) -> None:
        """Stop sending requests, like a load balancer before a restart. Raises if any request failed."""
        self.draining.set()
        self.client.result()


def check_background_tasks(instance: Instance) -> None:
    release, ticks = instance.ask("/exact"), instance.ask("/ticks")
    wait_until(lambda: instance.ask("/watched") >= release, "a watcher sees the flag")
    wait_until(lambda: instance.ask("/ticks") > ticks, "the elected task runs")


@pytest.mark.long
@pytest.mark.uninstrumented
def test_a_rolling_restart_with_recycled_workers_fails_no_request(tmp_path: Path) -> None:
    pytest.importorskip("gunicorn")
    orders: list[int] = []
    with (
        web_service(tmp_path, max_requests=40) as instances,
        ThreadPoolExecutor(len(instances)) as pool,
        contextlib.ExitStack() as cleanup,
    ):

        def send_traffic(instance: Instance) -> Traffic:
            traffic = Traffic(pool, instance, orders)
            cleanup.callback(traffic.drain)
            return traffic

        for instance, traffic in [(instance, send_traffic(instance)) for instance in instances]:
            wait_until(lambda folder=instance.folder: keepers(folder), "the holder is recycled")
            traffic.drain()
            instance.stop()
            goal = len(orders) + 5
            wait_until(lambda goal=goal: len(orders) > goal, "the other instances serve")
            instance.start()
            instance.wait_until_ready()
            send_traffic(instance)
            check_background_tasks(instance)
    assert sorted(orders) == list(range(1, len(orders) + 1))
    logs = "".join(instance.log.read_text() for instance in instances)
    print(f"{3 * len(orders)} requests, {logs.count('Autorestarting worker')} recycled workers")
    assert "Exception in thread" not in logs, logs

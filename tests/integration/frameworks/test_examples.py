"""The services in `examples/`: their own tests, and a rolling restart under load on each kind of store."""

import contextlib
import re
import shutil
import signal
import threading
from dataclasses import dataclass, field

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_port, free_ports
from tests.harness.postgresql_server import new_store
from tests.harness.tree import ROOT
from tests.harness.waiting import wait_until
from tests.integration.frameworks.instances import ask, three_members

pytestmark = pytest.mark.uninstrumented

STOCK = 1_000_000


@pytest.fixture
def example(tmp_path):
    def copy(name):
        for module in ("fastapi", "uvicorn", "httpx") if name == "shop" else ("django", "gunicorn"):
            pytest.importorskip(module)
        return shutil.copytree(ROOT / "examples" / name, tmp_path / name, ignore=shutil.ignore_patterns("data"))

    return copy


def command_in_readme(folder, purpose):
    lines = (folder / "README.md").read_text().splitlines()
    assert len(lines) <= 12
    return next(re.search(r"\| `(.*?)`", line)[1] for line in lines if line.startswith(f"| {purpose}"))


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "options", "passed"),
    [("shop", "", "7 passed"), ("site", "", "Ran 6 tests"), ("site", "--parallel 2", "Ran 6 tests")],
)
def test_example_test_suite_passes_without_opening_a_real_store(example, processes, name, options, passed):
    folder = example(name)
    assert passed in processes.run(f"{command_in_readme(folder, 'test it')} {options}", folder, {})
    assert not (folder / "data").exists()


@pytest.mark.long
def test_spawned_django_test_workers_use_the_sandbox(example, processes):
    folder = example("site")
    manage = folder / "manage.py"
    spawning = '    import multiprocessing\n    multiprocessing.set_start_method("spawn")\n    execute_from'
    manage.write_text(manage.read_text().replace("    execute_from", spawning))
    assert "Ran 6 tests" in processes.run("python manage.py test --parallel 2", folder, {})
    assert not (folder / "data").exists()


@pytest.mark.long
def test_shop_example_readme_commands_work(example, processes):
    folder, port = example("shop"), free_port()
    processes.start(f"{command_in_readme(folder, 'start it,')} --port {port}", folder, {})
    wait_until(lambda: ask(port, "/stock/tea?count=1", "POST")[:2] == (200, "1"), ignoring=ConnectionError)
    assert ask(port, "/orders/tea", "POST")[:2] == (200, "1")
    processes.run(command_in_readme(folder, "close the shop"), folder, {})
    wait_until(lambda: "closed" in ask(port, "/orders/tea", "POST")[1], ignoring=ConnectionError)


def test_site_example_readme_commands_work(example, processes):
    folder, port = example("site"), free_port()
    processes.start(f"{command_in_readme(folder, 'start it,')} {port}", folder, {})
    wait_until(lambda: ask(port, "/")[1] == "Welcome\nvisit 1 of the site, and 1 of yours\n", ignoring=ConnectionError)
    processes.run(command_in_readme(folder, "show a banner"), folder, {})
    wait_until(lambda: ask(port, "/")[1].startswith("Closed on Monday\n"), ignoring=ConnectionError)


# ------------------------------------------------------------------------------------------------- a rolling restart


@pytest.fixture
def machines(request, tmp_path):
    """Environment variables for three instances."""
    if request.param == "directory":
        yield [{"TENURE_URL": str(tmp_path / "data")}] * 3
    elif request.param == "three members":
        yield three_members(*(tmp_path / f"member-{id}" for id in (1, 2, 3)))
    elif request.param == "PostgreSQL":
        url = new_store()
        folders = [tmp_path / f"machine-{number}" for number in range(3)]  # so that they share no replica
        for one in folders:
            one.mkdir()
        yield [{"TENURE_URL": url, "TMPDIR": str(one)} for one in folders]
    else:
        with LocalCluster(3, redis=True) as cluster:
            yield [{"TENURE_URL": "tenure://" + ",".join(one.redis_address for one in cluster.engines.values())}] * 3


def order(port, visitor):
    status, body, _ = ask(port, "/orders/tea", "POST")
    assert status == 200, body
    return int(body)


def visit(port, visitor):
    """Request the page, check the session, and return the total visit count."""
    status, body, headers = ask(port, "/", headers=visitor.headers)
    assert status == 200, body
    visitor.headers["Cookie"] = headers["Set-Cookie"].partition(";")[0]
    of_all, own = map(int, re.findall(r"\d+", body))
    assert own == len(visitor.numbers) + 1
    return of_all


@dataclass
class Visitor:
    """One client behind a load balancer. `busy` is held during a request."""

    headers: dict = field(default_factory=dict)
    numbers: list = field(default_factory=list)
    failures: list = field(default_factory=list)
    busy: threading.Lock = field(default_factory=threading.Lock)

    def run(self, request, rotation, ending):
        while not ending.wait(0.005) and not self.failures:
            with self.busy:
                try:
                    ports = tuple(rotation)
                    self.numbers.append(request(ports[len(self.numbers) % len(ports)], self))
                except Exception as failure:  # noqa: BLE001 - the test shows it
                    self.failures.append(failure)


@contextlib.contextmanager
def load(request, rotation):
    visitors, ending = [Visitor() for _ in range(3)], threading.Event()
    threads = [threading.Thread(target=one.run, args=(request, rotation, ending)) for one in visitors]
    for thread in threads:
        thread.start()
    try:
        yield visitors
    finally:
        ending.set()
        for thread in threads:
            thread.join()


SERVICES = {"shop": ("uvicorn app:app --port {}", order), "site": ("gunicorn config.wsgi --bind 127.0.0.1:{}", visit)}
# CI tests one service per kind of store. The release check runs the other pairs.
IN_CI = {"directory": "site", "three members": "shop", "PostgreSQL": "site", "URL of members": "shop"}
RESTARTS = [
    pytest.param(store, name, marks=[] if name == IN_CI[store] else [pytest.mark.release])
    for store in IN_CI
    for name in SERVICES
]


@pytest.mark.long
@pytest.mark.parametrize(("machines", "name"), RESTARTS, indirect=["machines"])
def test_a_rolling_restart_fails_no_request(example, machines, processes, name):
    command, request_of_visitor = SERVICES[name]
    folder, ports = example(name), free_ports(3)

    def start(position):
        return processes.start(command.format(ports[position]), folder, machines[position])

    def wait_for_more_requests(visitors):
        wanted = [len(one.numbers) + 10 for one in visitors]
        wait_until(lambda: all(v.failures or len(v.numbers) >= n for v, n in zip(visitors, wanted, strict=True)))

    running = [start(position) for position in range(3)]
    wait_until(lambda: all(ask(port, "/ready")[0] == 200 for port in ports), ignoring=ConnectionError)
    if name == "shop":
        processes.run(f"tenure set flags/orders_per_minute {STOCK}", folder, machines[0])
        assert ask(ports[0], f"/stock/tea?count={STOCK}", "POST")[0] == 200
        wait_until(
            lambda: all(ask(port, "/orders/none", "POST")[0] == 409 for port in ports * 11), ignoring=ConnectionError
        )
    rotation = list(ports)
    with load(request_of_visitor, rotation) as visitors:
        for position, port in enumerate(ports):
            wait_for_more_requests(visitors)
            rotation.remove(port)
            for one in visitors:
                with one.busy:  # drain requests to this instance
                    pass
            assert running[position].stop() in (0, -signal.SIGTERM), processes.logs()
            start(position)
            wait_until(lambda port=port: ask(port, "/ready")[0] == 200, ignoring=ConnectionError)
            rotation.append(port)
        wait_for_more_requests(visitors)
    assert [failure for one in visitors for failure in one.failures] == [], processes.logs()
    numbers = sorted(number for one in visitors for number in one.numbers)
    assert numbers == list(range(1, len(numbers) + 1))  # none lost, none counted twice
    if name == "shop":
        assert {ask(port, "/stock/tea")[1] for port in ports} == {str(STOCK - len(numbers))}
    assert "Traceback" not in processes.logs()

"""`tenure run-schedules`: a process that makes runs and nothing else, and waits for them at its end."""

import signal
import subprocess

import pytest
from tests.harness.processes import TENURE, Process
from tests.harness.product_timeouts import LENGTHEN
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import environment

MODULE = """
import os, time, tenure
{lengthen}
import tenure._api.schedules.runner
tenure._api.schedules.runner.SETTLING_S = 0
tenure._api.services.registry.RUNS_S = 0  # an ordinary exit would not wait
store = tenure.connect({addresses!r})

@store.every(0.1, name="tick", take_part="QUIET" not in os.environ)
def tick():
    store.increment("ticks")

@store.every(0.1, name="export", take_part=False)
def export(run):
    store["export"] = b"begun"
    run.stopping.wait()
    store["export"] = b"asked to stop"
    while "may end" not in store:
        time.sleep(0.01)
"""


@pytest.fixture
def start(addresses, tmp_path):
    (tmp_path / "jobs.py").write_text(MODULE.format(lengthen=LENGTHEN, addresses=addresses))

    def start(*arguments, **variables):
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True, "cwd": tmp_path}
        return Process([*TENURE, "run-schedules", *arguments], env=environment() | variables, **options)

    return start


def test_it_runs_the_schedules_that_take_part_although_servers_are_kept_out(start, connect):
    store = connect()
    with start("jobs", TENURE_SCHEDULES="off") as command:
        assert "the schedules 'tick'." in command.read_line()
        wait_until(lambda: int(store.get("ticks", b"0")) > 1)
        assert command.stop(signal.SIGINT) == 0
    assert "export" not in store


@pytest.mark.parametrize("signals", [1, 2])
def test_it_waits_for_a_named_run_until_a_second_signal(start, connect, signals):
    store = connect()
    with start("jobs", "--name", "export") as command:
        wait_until(lambda: "export" in store)
        command.send_signal(signal.SIGTERM)
        wait_until(lambda: store["export"] == b"asked to stop")
        if signals == 2:
            assert command.stop() == -signal.SIGTERM
        store["may end"] = b""
        assert command.wait(HANG_S) == (0 if signals == 1 else -signal.SIGTERM)
    assert store.json["tenure:schedule:export"]["state"] == ("done" if signals == 1 else "running")
    assert "ticks" not in store


@pytest.mark.parametrize(
    ("arguments", "code", "text"),
    [
        (["shop.jobs"], 2, "there is no module 'shop.jobs'"),
        (["jobs.py"], 2, "give a name such as shop.jobs"),
        (["json"], 1, "no schedule is declared"),
        (["jobs"], 1, "all schedules have take_part=False"),
        (["jobs", "--name", "exprot"], 1, "no schedule is named 'exprot': choose among 'export', 'tick'"),
    ],
)
def test_it_refuses_to_idle(start, arguments, code, text):
    with start(*arguments, QUIET="") as command:
        assert text in command.communicate(timeout=HANG_S)[0]
        assert command.returncode == code

"""`tenure run-schedules`, a process that only runs scheduled jobs and waits for them at exit."""

import contextlib
import signal
import subprocess
from dataclasses import replace

import pytest
from tests.harness.ports import free_port
from tests.harness.processes import TENURE, Process
from tests.harness.product_timeouts import LENGTHEN
from tests.harness.timing import FAILOVER
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import environment
from tests.integration.frameworks.instances import Processes, three_members

import tenure
from tenure._configuration.empty_members import EmptyMember, EmptyMemberGuard
from tenure.engine._membership.status import PROBE_ID, Handshake, Other, Report, Situation, notices_of

MODULE = """
import os, time, tenure
{lengthen}
import tenure._services.schedules.runner
tenure._services.schedules.runner.SETTLING_S = 0
tenure._services.registry.RUNS_S = 0  # an ordinary exit would not wait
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


def test_runs_enabled_schedules_even_with_tenure_schedules_off(start, connect):
    store = connect()
    with start("jobs", TENURE_SCHEDULES="off") as command:
        assert "the schedules 'tick'." in command.read_line()
        wait_until(lambda: int(store.get("ticks", b"0")) > 1)
        assert command.stop(signal.SIGINT) == 0
    assert "export" not in store


@pytest.mark.parametrize("signals", [1, 2])
def test_shutdown_waits_for_a_running_job_until_a_second_signal(start, connect, signals):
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
        (["jobs.py"], 2, "pass a name such as shop.jobs"),
        (["json"], 1, "no schedule is declared"),
        (["jobs"], 1, "all schedules have take_part=False"),
        (
            ["jobs", "--name", "exprot"],
            1,
            "no schedule is named 'exprot': the available schedules are 'export', 'tick'",
        ),
    ],
)
def test_exits_with_an_error_if_there_is_nothing_to_run(start, arguments, code, text):
    with start(*arguments, QUIET="") as command:
        assert text in command.communicate(timeout=HANG_S)[0]
        assert command.returncode == code


OF_A_MEMBER = """
import os, tenure, tenure._configuration.empty_members as guard, tenure.engine._probe as probe
guard.SERVER_S, probe.REPLY_TIMEOUT_S = float(os.environ.get("SERVER_S", 0)), float(os.environ["ANSWERS_S"])
store = tenure.open(shared=True)
store.every(0.1, name="tick")(lambda: None)
"""


class Group(contextlib.ExitStack):
    """Three in-process members, plus CLI processes that use a member's settings with an empty directory."""

    def __init__(self, folder):
        super().__init__()
        (folder / "jobs.py").write_text(OF_A_MEMBER)
        self.folder, self.variables = folder, three_members("empty-1", "empty-2", "empty-3")
        self.processes = self.enter_context(Processes(folder))

    def open(self, id, directory=None):
        given = self.variables[0]
        members = {int(one[0]): one[2:] for one in given["TENURE_MEMBERS"].split(",")}
        config = replace(FAILOVER, secret=given["TENURE_SECRET"])
        path = self.folder / (directory or f"real-{id}")
        return self.enter_context(
            tenure.open(path, shared=bool(directory), cluster="shop", member_id=id, members=members, config=config)
        )

    def found(self):
        stores = [self.open(id) for id in (1, 2, 3)]
        for store in stores:
            store.increment("orders")
        return stores

    def command(self, id=1, options=(), **variables):
        variables = self.variables[id - 1] | {"ANSWERS_S": str(HANG_S)} | variables
        return self.processes.start([*TENURE, "run-schedules", "jobs", *options], self.folder, variables)


@pytest.fixture
def group(tmp_path):
    with Group(tmp_path) as group:
        yield group


def prints(command, text):
    wait_until(lambda: text in command.log.read_text(), f"the command prints {text!r}")


def test_replaces_a_member_only_with_start_member_option(group):
    real, second, _ = group.found()
    real.close()
    command = group.command()
    assert command.wait(HANG_S) == 1
    assert "--start-member" in command.log.read_text()
    assert not (group.folder / "empty-1").exists()
    assert second.engine.configuration().voters == (1, 2, 3)
    group.command(options=["--start-member"])
    wait_until(lambda: second.engine.configuration().voters == (2, 3, 4), "the member is replaced")


def test_waits_for_the_server_to_start_a_member_with_a_lost_disk(group):
    group.found()[0].close()
    command = group.command(SERVER_S=str(HANG_S))
    prints(command, "for the server to start its member")
    group.open(1, "empty-1")
    prints(command, "Running the schedules")


def test_guard_stops_a_member_that_got_a_new_id_between_checks(group):
    group.found()[0].close()
    store = group.open(1, "empty-1")
    wait_until(lambda: store.engine.status().commit_index > 0 and not store.engine.status().notices)
    (mark := group.folder / "empty-1" / "tentative").touch()
    probe = contextlib.ExitStack()
    probe.sees_group = lambda: True
    (guard := EmptyMemberGuard(print))._watch(EmptyMember(str(mark.parent), 1), store, probe)
    assert "--start-member" in str(guard.refusal)
    assert mark.exists()


@pytest.mark.parametrize("servers", [0, 2])
def test_can_bootstrap_a_group_and_restart_from_its_data(group, servers):
    for id in (2, 3)[:servers]:
        group.open(id)
    commands = [group.command(id, ANSWERS_S=str(HANG_S if servers else 0)) for id in range(1, 4 - servers)]
    prints(commands[0], "Running the schedules")
    wait_until(lambda: not (group.folder / "empty-1" / "tentative").exists(), "the group is founded")
    assert commands[0].stop() == 0
    prints(group.command(), "Running the schedules")


@pytest.mark.parametrize(("id", "codes"), [(PROBE_ID, []), (7, ["refuses"])])
def test_probe_connection_causes_no_unknown_member_notice(id, codes):
    refused = Other(1, 0, Handshake.MEMBER, 0, False, 0, False, False, 0, False)
    assert [one.code for one in notices_of(Report(Situation.BELONGS, (), {id: refused}), 2, None)] == codes


def test_runner_with_empty_directory_exits_when_existing_group_returns(group):
    for store in group.found():
        store.close(graceful=False)
    command = group.command(ANSWERS_S="0", TENURE_LISTEN=f"127.0.0.1:{free_port()}")
    prints(command, "Running the schedules")
    second = group.open(2)
    assert command.wait(HANG_S) == 1
    assert "--start-member" in command.log.read_text()
    group.open(3)
    assert group.command().wait(HANG_S) == 1  # the leftover directory still counts as empty
    assert group.open(1).increment("orders") == 4
    assert second.engine.configuration().voters == (1, 2, 3)

"""Modules that open a member at import time, as WSGI applications do."""

import subprocess
import sys

import pytest
from tests.harness.waiting import HANG_S

CLASSES = f"""
import asyncio, dataclasses, time, tenure
from tenure.replicated import Replicated, command

@dataclasses.dataclass(frozen=True)
class Host:
    name: str

class Taken(tenure.errors.Refused):
    pass

class Unknown(KeyError):
    pass

class Hosts:
    def __init__(self):
        self.hosts = [Host("first")]

    @command(raises=Unknown)
    def add(self, host):
        if host in self.hosts:
            raise Taken()
        if not host.name:
            raise Unknown(host)
        self.hosts.append(checked(host))
        return host

hosts = Replicated(Hosts, "data", config=tenure.Config(call_timeout_s={HANG_S}, shutdown_timeout_s={HANG_S}))
"""
HELPER = "def checked(host): return host\n"
CALLS = """
assert {call}(Hosts.add, Host("second")){end} == Host("second")
for name, error in (("first", Taken), ("", Unknown)):
    try:
        {call}(Hosts.add, Host(name)){end}
    except error:
        print(error.__name__)
hosts.engine.take_snapshot()
hosts.call(Hosts.add, Host("third"))
print(hosts.read(lambda state: len(state.hosts)))
hosts.close()
"""


def imported(folder, source, afterwards=""):
    (folder / "service.py").write_text(source)
    command = [sys.executable, "-B", "-c", f"from service import *\n{afterwards}"]
    return subprocess.check_output(command, cwd=folder, text=True, timeout=HANG_S).split()


@pytest.mark.parametrize(("call", "end"), [("hosts.call", ""), ("asyncio.run(hosts.aio.call", ")")])
def test_calls_reads_and_snapshots_work_during_the_import(tmp_path, call, end):
    assert imported(tmp_path, HELPER + CLASSES + CALLS.format(call=call, end=end)) == ["Taken", "Unknown", "3"]
    assert list(tmp_path.glob("data/closed-*"))
    assert imported(tmp_path, HELPER + CLASSES + "print(hosts.read(lambda state: len(state.hosts)))") == ["3"]


def test_replay_waits_until_the_module_has_finished_importing(tmp_path):
    source = CLASSES + "time.sleep(0.5)\n" + HELPER
    for count, name in enumerate("ab", 2):
        use = (
            f"hosts.call(Hosts.add, Host({name!r})); print(len(hosts.read(vars)['hosts'])); hosts.close(graceful=False)"
        )
        assert imported(tmp_path, source, use) == [str(count)]

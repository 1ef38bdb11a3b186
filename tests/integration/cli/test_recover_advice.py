"""The Python call printed by `tenure recover` opens the recovered directory."""

import pytest
from click.testing import CliRunner
from tests.harness.ports import free_addresses
from tests.harness.timing import SHORT_PROMISES

import tenure
from tenure.cli.app import app
from tenure.replicated import Replicated, command


class Counter:
    def __init__(self):
        self.n = 0

    @command
    def add(self):
        self.n += 1


def printed_call(directory, has_address):
    address = ["--address", free_addresses([1])[1]] if has_address else []
    done = CliRunner().invoke(app, ["recover", str(directory), *address], input="recover member 1\n")
    assert done.exit_code == 0, done.output
    call = done.stdout.splitlines()[-1].strip()
    assert ("members=" in call) == has_address, "a port that was free at the last start may be taken now"
    return call


@pytest.mark.parametrize("has_address", [False, True])
def test_suggested_python_snippet_opens_a_recovered_store(tmp_path, has_address):
    with tenure.open(tmp_path / "it's", config=SHORT_PROMISES) as store:
        store["colour"] = b"green"
    with eval(printed_call(tmp_path / "it's", has_address), {"tenure": tenure}) as store:
        assert store["colour"] == b"green"


@pytest.mark.parametrize("has_address", [False, True])
def test_suggested_python_snippet_opens_a_recovered_replicated_class(tmp_path, has_address):
    with Replicated(Counter, tmp_path, config=SHORT_PROMISES) as counter:
        counter.call(Counter.add)
    with eval(printed_call(tmp_path, has_address), {"Replicated": Replicated, "YourClass": Counter}) as counter:
        assert counter.read(lambda one: one.n) == 1

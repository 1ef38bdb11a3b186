"""A `sentinel` keeps its identity in the state and as an argument, whatever its variable is called."""

import pytest
from tests.harness.timing import STABLE

from tenure.errors import CommandFailed, InvalidArgument
from tenure.replicated import Replicated, command

PROGRAM = """
SOLD, _HELD = sentinel("SOLD"), sentinel("HELD")

class Hall:
    FREE = sentinel("FREE")

    class Seat:
        BROKEN = sentinel("BROKEN")

    def __init__(self):
        self.first = MARK

    @command
    def mark(self):
        self.second = MARK
        return MARK

    @command
    def assign(self, seats, *, default):
        self.seats = [*seats, default]
"""


@pytest.mark.parametrize("mark", ["SOLD", "_HELD", "Hall.FREE", "Hall.Seat.BROKEN"])
def test_sentinel_survives_a_snapshot_and_a_restart(deploy, tmp_path, mark):
    service = deploy(PROGRAM, ("MARK", mark))
    with Replicated(service.Hall, tmp_path, config=STABLE) as hall:
        assert hall.call(service.Hall.mark) is eval(mark, vars(service))
        hall.engine.take_snapshot()
    service = deploy(PROGRAM, ("MARK", mark))
    with Replicated(service.Hall, tmp_path, config=STABLE) as hall:
        assert hall.read(lambda state: [state.first, state.second]) == [eval(mark, vars(service))] * 2


@pytest.mark.parametrize("mark", ["SOLD", "_HELD", "Hall.FREE", "Hall.Seat.BROKEN"])
def test_sentinel_in_arguments_keeps_its_identity_in_a_replay(deploy, tmp_path, mark):
    service = deploy(PROGRAM, ("MARK", mark))
    hall = Replicated(service.Hall, tmp_path, config=STABLE)
    hall.call(service.Hall.assign, [value := eval(mark, vars(service))], default=value)
    hall.close(graceful=False)
    service = deploy(PROGRAM, ("MARK", mark))
    with Replicated(service.Hall, tmp_path, config=STABLE) as hall:
        assert hall.read(lambda state: state.seats) == [eval(mark, vars(service))] * 2


class Forge:
    @command
    def make(self, model=None):
        return sentinel("NEW")


def test_sentinel_without_a_variable_is_refused_with_a_remedy(tmp_path):
    with Replicated(Forge, tmp_path, config=STABLE) as forge, pytest.raises(CommandFailed, match="assign it to a"):
        forge.call(Forge.make)


def test_argument_that_is_a_sentinel_without_a_variable_is_refused_with_a_remedy(tmp_path):
    with Replicated(Forge, tmp_path, config=STABLE) as forge, pytest.raises(InvalidArgument, match="assign it to a"):
        forge.call(Forge.make, sentinel("NEW"))

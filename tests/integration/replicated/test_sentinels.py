"""A `sentinel` keeps its identity in the state, whatever its variable is called."""

import pytest
from tests.harness.timing import STABLE

from tenure.errors import CommandFailed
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


class Forge:
    @command
    def make(self):
        return sentinel("NEW")


def test_sentinel_without_a_variable_is_refused_with_a_remedy(tmp_path):
    with Replicated(Forge, tmp_path, config=STABLE) as forge, pytest.raises(CommandFailed, match="assign it to a"):
        forge.call(Forge.make)

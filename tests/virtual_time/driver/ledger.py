"""The replicated class of the deployment "class"."""

from tests.virtual_time.driver import world
from tests.virtual_time.driver.findings import Deliberate

from tenure.replicated import command


class Ledger:
    def __init__(self):
        self.entries = []
        self.stamps = []
        self.odd_ones = []
        self.scribbles = {"by readers": []}

    @command
    def add(self, entry, padding):
        self.entries.append(entry)
        return len(self.entries)

    @command
    def add_and_fail(self, entry):
        """The exception is not declared, so the change must be rolled back."""
        self.entries.append(entry)
        raise Deliberate(entry)

    # ---- commands that make the members differ

    @command
    def stamp(self):
        """Each member stores another value."""
        self.stamps.append(world.current_node())

    @command
    def single_out(self, *nodes):
        """The members on these nodes store another value than the rest."""
        self.odd_ones.append(world.current_node() in nodes)

    @command
    def fail_if_singled_out(self):
        if any(self.odd_ones):
            raise Deliberate("singled out")

    def scribble(self):
        """A read that changes the state, deeper than a member notices by itself."""
        self.scribbles["by readers"].append(world.current_node())

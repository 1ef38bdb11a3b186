"""The replicated class of the deployment "class"."""

from tests.virtual_time.driver.findings import Deliberate

from tenure.replicated import command


class Ledger:
    def __init__(self):
        self.entries = []

    @command
    def add(self, entry, padding):
        self.entries.append(entry)
        return len(self.entries)

    @command
    def add_and_fail(self, entry):
        """The exception is not declared, so the change must be rolled back."""
        self.entries.append(entry)
        raise Deliberate(entry)

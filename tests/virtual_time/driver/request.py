"""What the command line has asked for. The fields are those of `Case` in ../cases.py."""

from collections.abc import Sequence
from dataclasses import dataclass


def name_of(choice) -> str:
    return choice if isinstance(choice, str) else choice.__name__


@dataclass(frozen=True)
class Request:
    search: str
    seed: int
    series: str
    only: str
    faults: str
    plant: str

    def check_names(self, known: Sequence) -> None:
        """Refuse a misspelt name in `only`, which would otherwise have no effect."""
        if unknown := set(self.only.split(",")) - {"", *map(name_of, known)}:
            raise ValueError(f"--only does not know {sorted(unknown)}; choose from {sorted(set(map(name_of, known)))}")

    def narrow(self, choices: Sequence) -> Sequence:
        """Return the choices that `only` names, or all of them if it names none."""
        names = self.only.split(",")
        return [choice for choice in choices if name_of(choice) in names] or choices

    def keeps_fault(self, number: int) -> bool:
        return self.faults == "all" or str(number) in self.faults.split(",")

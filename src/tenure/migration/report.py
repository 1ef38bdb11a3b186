"""The progress, result and error types of a migration."""

from dataclasses import dataclass, field
from typing import Protocol


class MigrationError(Exception):
    """The migration cannot continue. The message is meant for the operator."""


class NothingFound(MigrationError):
    """The source is empty. This is an error because it usually means that the wrong source was given."""

    def __init__(self, finding: str) -> None:
        super().__init__(f"{finding}. If the source is meant to be empty, add --allow-empty")


class Progress(Protocol):
    """Shows the operator what a migration is doing."""

    def begin(self, activity: str, total: int | None = None) -> None:
        """Start a new step of `total` units of work."""

    def advance(self, amount: int) -> None:
        """Count finished units of the current step."""

    def note(self, message: str) -> None:
        """Print a line that stays visible."""


@dataclass(slots=True)
class Report:
    """The result of a migration.

    Attributes:
        copied: the number of keys or items copied.
        refused: maps the label of each item that was not copied to the reason.
        different: the labels of items that differed in the final comparison.
    """

    copied: int = 0
    refused: dict[str, str] = field(default_factory=dict)
    different: list[str] = field(default_factory=list)

"""What a migration tells its caller: its progress, its result, or why it cannot continue."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Protocol


class MigrationError(Exception):
    """The migration cannot continue. The message is a sentence for the operator."""


class NothingFound(MigrationError):
    """The source is empty. More often than not it is the wrong one, so the copy does not count as a success."""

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
        copied: how many keys or items arrived.
        refused: the reason for everything that was not copied, by its label.
        different: the labels of what the final comparison found to differ.
    """

    copied: int = 0
    refused: dict[str, str] = field(default_factory=dict)
    different: list[str] = field(default_factory=list)

"""`ObjectMachine`: what an engine needs from the machine around a user's object, beyond the public protocols."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure.engine._runtime.fingerprint import Reach
    from tenure.engine.protocol import Notice
    from tenure.machine import Command

__all__ = ["ApplyOne", "IncompleteState", "ObjectMachine"]

ApplyOne: TypeAlias = "Callable[[int, bytes], bytes | None]"  # given an index and a command, returns the answer


class IncompleteState(Exception):
    """A snapshot can be loaded only without a field that the code now requires."""


class ObjectMachine(ABC):
    """The base of the machine of `tenure.replicated`.

    All its readers take the lock, its initial values travel through the log, and its snapshots can be loaded on trial.

    Attributes:
        owner: the user's object, which the functions of `read` receive.
    """

    owner: object

    @abstractmethod
    def local_names(self, cls: type) -> frozenset[str]:
        """Return the attributes of a class that the user has excluded from the state."""

    @abstractmethod
    def open(self, reach: Reach | None, member_id: int) -> None:
        """Prepare the machine for an engine, before its state is loaded.

        `reach` has the user's classes that the object's code refers to, and the names that this code assigns to. It is
        None if the code could not be inspected.
        """

    @abstractmethod
    def close(self) -> None:
        """The engine has stopped."""

    @abstractmethod
    def notices(self) -> tuple[Notice, ...]:
        """Return the machine's problems. Any thread."""

    @abstractmethod
    def apply_one(self, index: int, data: bytes) -> bytes | None:
        """Apply a command, and return its answer."""

    @abstractmethod
    def name_of(self, command: Command) -> str | None:
        """Name the method that a command calls, for messages. None if it is no call."""

    @abstractmethod
    def remedy_for(self, command: Command, error: BaseException) -> str:
        """Say how to avoid the rollback that `error` has caused."""

    @abstractmethod
    def snapshot_to_check(self) -> tuple[list[bytes], Callable[[], None]]:
        """Return a snapshot, and a function that raises if it cannot be loaded. Any thread may call the function."""

    @abstractmethod
    def closing_snapshot(self, check_time: Callable[[], None]) -> list[bytes] | None:
        """Return a snapshot; None if it would lack state that a replay gives. Calls `check_time` every so often."""

    @abstractmethod
    def restore_complete(self, pieces: list[bytes]) -> None:
        """Restore a snapshot, or raise `IncompleteState`."""

    @abstractmethod
    def replay_towards(self, pieces: list[bytes]) -> ApplyOne:
        """Return an `apply_one` for the commands that a snapshot includes. It raises if an answer has changed."""

    @abstractmethod
    def admitting_readers(self) -> None:
        """The apply thread is about to let readers in."""

    @abstractmethod
    def check_readers(self) -> None:
        """Report if the state has changed since `admitting_readers`."""

"""Opens a member's data directory for a command, with nothing but what the directory itself records.

The command joins the store as one more sharing process. If none runs, it holds the member meanwhile, and a service that
starts with `shared=True` attaches to it. So the member gets no argument that such a service must not inherit.
"""

from __future__ import annotations

import dataclasses
import uuid
from typing import TYPE_CHECKING

from tenure._open import open_member
from tenure._shared.store import SharedStore
from tenure._storage.directory import identity_of
from tenure.engine._arguments import MemberArguments
from tenure.engine._directory import members_file
from tenure.errors import AddressUnavailable, DirectoryLocked, InvalidArgument, StorageError

if TYPE_CHECKING:
    from pathlib import Path

    from tenure.store import Store

__all__ = ["NO_MAJORITY", "open_directory"]

NO_MAJORITY = (
    "Start a majority of the members, or use a running one with --redis. "
    "If a majority is lost for good, see `tenure recover`"
)


def open_directory(directory: Path) -> Store:
    """Return the store in `directory`. It never creates one.

    Raises:
        TenureError: it cannot be used; the message says what to do.
    """
    identity, roster = identity_of(directory), members_file.read(directory)
    if identity is None or roster is None:
        raise StorageError(
            f"{directory} holds no store: give the directory that the service passes to `tenure.open`",
            path=str(directory),
        )
    stored = MemberArguments(cluster=uuid.UUID(bytes=identity[0]), member_id=identity[1], members=roster.addresses)
    try:
        return open_stored(directory, stored)
    except DirectoryLocked as error:
        raise StorageError(
            f"{error}. That process does not share the store: use its Redis address with --redis, or stop it. "
            "A program that opens the store with shared=True lets commands in",
            path=str(directory),
        ) from error


def open_stored(directory: Path, stored: MemberArguments) -> Store:
    try:
        return SharedStore(directory, stored, is_copy=True)
    except (AddressUnavailable, InvalidArgument) as error:
        if isinstance(error, InvalidArgument) and error.details.get("field") not in {"insecure", "members"}:
            raise
        if list(stored.members or ()) != [stored.member_id]:
            raise StorageError(
                f"the member of {directory} is not running, and cannot join its group without its service's settings "
                f"({error}). Start the service, or run this command where another member runs",
                path=str(directory),
            ) from error
    # A sole member needs no peers, so it needs neither its address nor its secret.
    return open_member(directory, dataclasses.replace(stored, listen="127.0.0.1:0"))

"""Opens a member's data directory for a command, using only the information stored in the directory.

If another process already shares the store, the command attaches to that process. If no process has the store open, the
command runs the member itself. In that case, a service that starts meanwhile with `shared=True` attaches to the
command's member until that is reopened for it, so the member's arguments must be safe for the service too.
"""

import contextlib
import dataclasses
import uuid
from functools import partial
from typing import IO
lazy from collections.abc import Callable, Iterator
lazy from pathlib import Path

from tenure._open import open_member
from tenure._shared.store import SharedStore
from tenure._storage.directory import identity_of
from tenure.coordinator.sharded import ShardedCoordinator
from tenure.engine._arguments import MemberArguments
from tenure.engine._directory import members_file
from tenure.engine._directory.machine_file import has_python_machine
from tenure.engine._membership.changes import check_share
from tenure.engine._network.urls import without_password
from tenure.engine._opening import open_engine
from tenure.errors import AddressUnavailable, DirectoryLocked, InvalidArgument, StorageError
lazy from tenure._keyvalue import KeyValue
lazy from tenure.engine.native import NativeEngine
lazy from tenure.store import Store

__all__ = ["NO_MAJORITY_HINT", "open_directory", "write_backup"]


NO_MAJORITY_HINT = (
    "Start a majority of the members, or connect to a running member with --redis. "
    "If a majority is permanently lost, see `tenure recover`"
)


@contextlib.contextmanager
def open_directory(directory: Path) -> Iterator[KeyValue]:
    """Open the existing store in `directory`, including all its groups. Never creates a store.

    Raises:
        TenureError: the store cannot be opened; the message says what to do.
    """
    stored, groups = read_stored_arguments(directory)
    if groups == 1:
        with open_sole_group(directory, stored, "pass its Redis address to --redis") as store:
            yield store
    else:
        with open_groups(directory, stored, groups) as engine:
            yield ShardedCoordinator.over(engine).kv


def open_sole_group(directory: Path, stored: MemberArguments, remedy: str) -> Store:
    try:
        return start_or_use_loopback(
            directory, stored, partial(SharedStore, directory, is_copy=True), partial(open_member, directory)
        )
    except DirectoryLocked as error:
        raise StorageError(
            f"{error}. That process does not share the store: {remedy}, or stop the process. "
            "Commands can access a running store if the program opens it with shared=True",
            path=str(directory),
        ) from error


def write_backup(directory: Path, file: IO[bytes], timeout_s: float) -> None:
    """Back up all groups of the store in `directory`. Raises the same errors as `open_directory`."""
    from tenure.migration.backup import Backup, take_backup

    stored, groups = read_stored_arguments(directory)
    if groups == 1:
        with open_sole_group(directory, stored, "pass its admin address to --admin") as store:
            Backup(store.engine, timeout_s, store).write(file)
    else:
        with open_groups(directory, stored, groups) as engine:
            take_backup(engine, timeout_s).write(file)


def open_groups(directory: Path, stored: MemberArguments, groups: int) -> NativeEngine:
    start = partial(open_engine, directory, groups=groups)  # a store with several groups is never shared
    try:
        return start_or_use_loopback(directory, stored, start, start)
    except DirectoryLocked as error:
        raise StorageError(
            f"{error}. While that process is running, use --admin to make a backup, "
            "or open its admin page to view keys",
            path=str(directory),
        ) from error


def read_stored_arguments(directory: Path) -> tuple[MemberArguments, int]:
    """Read the member's arguments and the number of groups from `directory`."""
    identity, roster = identity_of(directory), members_file.read(directory)
    if identity is None or roster is None:
        raise StorageError(
            f"{without_password(str(directory))} holds no store: "
            "specify the directory that the service passes to `tenure.open`",
            path=without_password(str(directory)),
        )
    check_share(directory, roster.share, None)
    if has_python_machine(directory):
        raise StorageError(
            f"{directory} belongs to a custom state machine, which only your program can run. For a backup, "
            "pass its coordinator to `tenure.admin.serve`, and use `tenure backup --admin`",
            path=str(directory),
        )
    cluster, member_id = uuid.UUID(bytes=identity[0]), identity[1]
    # A restored directory has no member addresses until its first start, but a single-member cluster needs none.
    needs_none = not roster.addresses and (*roster.base_voters, *roster.base_learners) == (member_id,)
    members = None if needs_none else roster.addresses
    return MemberArguments(cluster=cluster, member_id=member_id, members=members, is_provisional=True), roster.groups


def start_or_use_loopback[T](
    directory: Path,
    stored: MemberArguments,
    start: Callable[[MemberArguments], T],
    start_privately: Callable[[MemberArguments], T],
) -> T:
    """Start the member. A single-member cluster falls back to loopback if its stored address is unusable."""
    try:
        return start(stored)
    except (AddressUnavailable, InvalidArgument) as error:
        field = error.details.get("field")
        if isinstance(error, InvalidArgument) and field not in {"insecure", "members"}:
            raise
        if stored.members is not None and list(stored.members) != [stored.member_id]:
            raise StorageError(
                f"the member in {directory} is not running, "
                "and this command cannot start it without the service's settings "
                f"({error}). Start the service, or run this command on a machine where another member is running",
                path=str(directory),
            ) from error
    # The member has no peers, so it can run without its stored address and without the cluster's secret.
    return start_privately(dataclasses.replace(stored, listen="127.0.0.1:0"))

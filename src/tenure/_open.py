"""`open`: a replicated key-value store in one call. Importing this module loads the compiled core."""

from __future__ import annotations

import contextlib
from functools import partial
from typing import TYPE_CHECKING

from tenure._reopener import Reopener
from tenure.engine._arguments import MemberArguments
from tenure.engine._directory.names import directory_named
from tenure.engine._opening import open_engine
from tenure.store import Store

if TYPE_CHECKING:
    import os
    import uuid
    from collections.abc import Mapping, Sequence

    from tenure.config import Config
    from tenure.engine._network.front_ends import FrontEndFactory

__all__ = ["open", "open_member"]


def open(  # noqa: A001 - as in shelve, dbm and gzip
    directory: str | os.PathLike[str],
    *,
    cluster: str | uuid.UUID | None = None,
    member_id: int | None = None,
    members: Mapping[int, str] | None = None,
    listen: str | None = None,
    redis: str | None = None,
    redis_listen: str | None = None,
    redis_password: str | None = None,
    admin: str | Mapping[int, str] | None = None,
    admin_token: str | None = None,
    config: Config | None = None,
    shared: bool = False,
) -> Store:
    """Open a replicated store. Its member keeps its data in `directory`, which is made if it does not exist.

    With only a directory, the store is a group of one member, ready for writes. Members of a larger group return before
    they know a leader, so that you can start them in any order.

    A group of one that was opened without a name is the cluster "tenure". To add members, open it with that name and an
    address for them, `cluster="tenure", members={1: "10.0.0.1:7101"}`; docs/getting-started.md shows the rest.

    Args:
        directory: the directory of this member, which no other member uses. `~` is expanded, and a URL is refused.
        cluster: the cluster's name, the same for all members.
        member_id: the id of this member; None: 1.
        members: the address of every member by id, this one included, as "host:port"; a host may be a name.
        listen: the address to listen on, such as "0.0.0.0:7101"; None: the one in `members`.
        redis: the address for Redis clients and `tenure.connect`.
        redis_listen: the address to listen on for them, such as "0.0.0.0:6379"; None: the one in `redis`.
        redis_password: the password of Redis clients.
        admin: the address of the admin page, /metrics and /health. Give that of every member by id, and the page shows
            them all. An address that other machines reach needs `admin_token` and a certificate in `config`.
        admin_token: the token that operators need to change the group, and to see keys on the page.
        config: the settings of this member.
        shared: whether other processes of this machine may open the directory, too. The first one holds the member,
            and the others attach to it. They take the arguments that they leave out from it. Changed arguments apply
            once no process with the old ones is left. See docs/workers.md.

    Raises:
        InvalidArgument: an argument has no valid value, or names another member than the shared one.
        DirectoryLocked: the directory is open already, in this or another process, and one of the two does not share.
        StorageError: the directory cannot be used, and nothing in it was changed.
        AddressUnavailable: the member cannot listen on an address.
    """
    arguments = MemberArguments(
        cluster=cluster,
        member_id=member_id,
        members=members,
        listen=listen,
        redis=redis,
        redis_listen=redis_listen,
        redis_password=redis_password,
        admin=admin,
        admin_token=admin_token,
        config=config,
    )
    directory = directory_named(directory)
    if not shared:
        return open_member(directory, arguments)
    from tenure._shared.store import SharedStore

    return SharedStore(directory, arguments)


def open_member(
    directory: str | os.PathLike[str], given: MemberArguments, front_ends: Sequence[FrontEndFactory] = ()
) -> Store:
    """Start a member in this process; see `tenure.open`."""
    store = start_member(directory, given, front_ends)
    Reopener(store, partial(start_member, store.engine.directory, given, front_ends))  # the store keeps it
    return store


def start_member(
    directory: str | os.PathLike[str], given: MemberArguments, front_ends: Sequence[FrontEndFactory]
) -> Store:
    engine = open_engine(directory, given, front_ends)
    try:
        store = Store(engine)
        if given.admin is not None:
            from tenure.admin.embedded import start_admin

            endpoint = contextlib.ExitStack()  # which closes it only once
            endpoint.enter_context(start_admin(engine, store.coordinator, given))
            store._before_close = endpoint.close
        return store
    except BaseException:
        engine.close(graceful=False)
        raise

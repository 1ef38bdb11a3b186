"""`open`: a store in one call, over the way that its first argument names.

Compiled code is loaded only for a member, so that a URL of members also works where no member can run.
"""

from __future__ import annotations

import contextlib
from functools import partial
from typing import TYPE_CHECKING, Any

from tenure._api import stand_in
from tenure._configuration.unused import report_for_url
from tenure._configuration.values import location_of
from tenure._configuration.variables import client_password, variable
from tenure._installation import require_compiled_core
from tenure.config import checked_config, refuse
from tenure.engine._arguments import MemberArguments
from tenure.engine._network.urls import MembersUrl, MemoryUrl, PostgresqlUrl
from tenure.errors import DirectoryLocked
from tenure.store import Store

if TYPE_CHECKING:
    import os
    import uuid
    from collections.abc import Iterable, Mapping, Sequence

    from tenure._configuration.values import Location, Value
    from tenure.config import Config, Duration
    from tenure.engine._network.front_ends import FrontEndFactory

__all__ = ["check_options", "open", "open_member"]


def open(  # noqa: A001 - as in shelve, dbm and gzip
    directory: Value | None = None,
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
    keeper: bool | None = None,
    name: str | None = None,
    read_mostly: Iterable[str | bytes] | None = None,
    failover_pause_s: Duration | None = None,
    create: bool = True,
    poll_interval: Duration | None = None,
) -> Store:
    """Open a store: in a directory, as the member that a settings file describes, or at a URL.

    With only a directory, the store is a group of one member, ready for writes. Members of a larger group return before
    they know a leader, so that you can start them in any order.

    A group of one that was opened without a name is the cluster "tenure". To add members, open it with that name and an
    address for them, `cluster="tenure", members={1: "10.0.0.1:7101"}`; docs/getting-started.md shows the rest.

    Args:
        directory: the directory of this member, which is made if it does not exist; or its settings file, "*.toml"; or
            a URL of running members, "tenure://host:port,host:port"; or one of PostgreSQL; or "memory://", a store for
            this process that keeps nothing. None: the variable `TENURE_URL`.
            docs/configuration.md has the forms, and the variables for the other arguments.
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
        shared: whether other processes of this machine may open the directory, too. One process holds the member,
            and the others attach to it. They take the arguments that they leave out from it. Changed arguments apply
            once no process with the old ones is left. See docs/workers.md. A URL of members needs no sharing, and
            accepts it. Over PostgreSQL, the processes share one copy and one connection.
        keeper: with `shared`, whether a process of its own holds the member from the start, so that the end of a worker
            pauses no other. It stays for 30 s after the last one has left, while this process's parent lives. False:
            the first process holds the member. None: True in a worker of gunicorn or uvicorn.
        name: which of the stores in a PostgreSQL database; None: "default". Other kinds of stores ignore this argument
            and the next four, so that one program runs with all. See docs/postgresql.md.
        read_mostly: prefixes of keys whose plain reads come from memory. A write there may wait 1.1 s.
        failover_pause_s: for how long no lock is granted after the database's primary has changed; None: 12 s.
        create: whether a store that the database lacks is created. With False, `open` raises `InvalidArgument`.
        poll_interval: how often watches, settings and schedules ask the database for changes; None: about twice a
            second. A long interval lets a database sleep.

    Raises:
        InvalidArgument: an argument has no valid value, or names another member than the shared one.
        CredentialsError: a file with a password or a certificate cannot be used.
        Unauthorized: PostgreSQL refuses the password, or a permission is missing.
        DirectoryLocked: the directory is open already, in this or another process, and one of the two does not share.
        StorageError: the directory cannot be used, and nothing in it was changed.
        AddressUnavailable: the member cannot listen on an address.
    """
    store: Store | None = stand_in.store()
    if store is not None:
        return store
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
    location = location_of(directory)
    check_options(location, arguments, shared=shared, keeper=keeper)
    if isinstance(location, MembersUrl):
        return open_members_url(location, arguments)
    if isinstance(location, MemoryUrl):
        from tenure._memory.store import MemoryStore

        return MemoryStore()
    if isinstance(location, PostgresqlUrl):
        settings: dict[str, Any] = {"name": name, "read_mostly": read_mostly, "failover_pause_s": failover_pause_s}
        settings |= {"create": create, "poll_interval": poll_interval}
        return open_postgresql_url(location, arguments, settings, shared=shared, keeper=keeper)
    require_compiled_core()
    from tenure._configuration.empty_members import start_guarded
    from tenure._configuration.members import member_of

    path, arguments = member_of(location, arguments)
    try:
        if not shared:
            return start_guarded(path, arguments, partial(open_unshared, path, arguments))
        from tenure._shared.store import SharedStore

        return start_guarded(path, arguments, partial(SharedStore, path, arguments, keeper=keeper))
    except DirectoryLocked as error:  # engines and commands cannot share, so only this call gives the advice
        error.args = (f"{error}. To share a store, pass shared=True to every tenure.open", *error.args[1:])
        raise


def check_options(location: Location, given: MemberArguments, *, shared: bool, keeper: object) -> None:
    """Refuse the arguments that do not suit this kind of store, and report the variables that a URL ignores."""
    if keeper is not None and not isinstance(keeper, bool):
        raise refuse("keeper", f"expected True, False or None, not {keeper!r}")
    checked_config(given.config)
    if isinstance(location, MembersUrl | MemoryUrl | PostgresqlUrl):
        refuse_member_arguments(
            given, but=("config", "redis_password") if isinstance(location, MembersUrl) else ("config",)
        )
        report_for_url(location, given)
    elif keeper and not shared:
        raise refuse("keeper", "only a shared store can have one: pass shared=True as well")


def open_members_url(url: MembersUrl, given: MemberArguments) -> Store:
    """Connect to members that run elsewhere. Of `config`, only the timeout of calls concerns a client."""
    from tenure._remote.store import connect

    return connect(
        url.addresses,
        password=given.redis_password or url.password or client_password(),
        tls=url.uses_tls and (url.ca_file or variable("ca") or True),
        timeout=url.timeout_s or checked_config(given.config).call_timeout_s,
    )


def open_postgresql_url(
    url: PostgresqlUrl, given: MemberArguments, settings: dict[str, Any], *, shared: bool, keeper: bool | None
) -> Store:
    """Open a store in PostgreSQL. Of `config`, only the timeout of calls concerns an instance."""
    require_compiled_core()
    from tenure._postgresql.store import PostgresStore, terms_of

    terms, timeout_s = terms_of(url, **settings), checked_config(given.config).call_timeout_s
    if not (shared if url.shared is None else url.shared):
        return PostgresStore(terms, timeout_s)
    from tenure._shared.postgresql.store import SharedPostgresStore

    return SharedPostgresStore(terms, timeout_s, keeper=keeper)


def refuse_member_arguments(given: MemberArguments, *, but: tuple[str, ...]) -> None:
    for name, value in vars(given).items():
        if value is not None and name not in but:
            raise refuse(
                name,
                "describes a member, but a store at a URL has none in this process: "
                "move it to a settings file or a variable, so that the program runs with every kind of value",
            )


def open_unshared(directory: str | os.PathLike[str], given: MemberArguments) -> Store:
    """A keeper begins to end only after its server has gone, so its directory may still be locked at first."""
    try:
        return open_member(directory, given)
    except DirectoryLocked:
        from tenure._shared.ending_keeper import await_ending_keeper

        await_ending_keeper(directory)
    return open_member(directory, given)


def open_member(
    directory: str | os.PathLike[str], given: MemberArguments, front_ends: Sequence[FrontEndFactory] = ()
) -> Store:
    """Start a member in this process; see `tenure.open`."""
    from tenure._open.reopener import Reopener

    store = start_member(directory, given, front_ends)
    Reopener(store, partial(start_member, store.engine.directory, given, front_ends))  # the store keeps it
    return store


def start_member(
    directory: str | os.PathLike[str], given: MemberArguments, front_ends: Sequence[FrontEndFactory]
) -> Store:
    from tenure.engine._opening import open_engine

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

"""`open`: a replicated key-value store in one call, and `Store`, which is what it gives.

It is the shortest way to what the parts below do together: a `NativeEngine` over a `KeyValueMachine`, a `Coordinator`
before it, and its `kv`. Who needs more than `open` takes makes the engine and gives it to `Store`. Importing this
module loads the compiled core.
"""

from __future__ import annotations

import random
import socket
from typing import TYPE_CHECKING, Any, Self, TypeVar

from tenure._store.machine import KeyValueMachine
from tenure.coordinator.coordinator import Coordinator
from tenure.coordinator.keyvalue import KeyValue
from tenure.engine.cluster_name import UNNAMED
from tenure.engine.native import NativeEngine
from tenure.errors import AddressUnavailable, InvalidArgument

if TYPE_CHECKING:
    import os
    import uuid
    from collections.abc import Iterable, Mapping

    from tenure.config import Config

__all__ = ["Store", "free_addresses", "open"]

T = TypeVar("T")

PORTS = range(20_000, 32_768)  # below those that Linux gives to outgoing connections while a member is down
ATTEMPTS = 5  # at a free port that somebody else takes before the member has it


class Store(KeyValue):
    """The keys and values of a group, as one of its members has them; closing it ends the member.

    Every call of `KeyValue` is here, and `aio` has the same calls to be awaited.

    Attributes:
        engine: the member: its status, its group, leadership.
        coordinator: commands and fences, for those who read the state machine themselves.
    """

    def __init__(self, engine: NativeEngine) -> None:
        """Own `engine`, whose state machine is a `KeyValueMachine`."""
        machine = engine.state_machine
        if not isinstance(machine, KeyValueMachine):
            raise InvalidArgument("engine: its state machine is no KeyValueMachine", field="engine")
        self.engine = engine
        self.coordinator = Coordinator(engine)
        super().__init__(self.coordinator, machine)

    def close(self, *, graceful: bool = True, timeout: float | None = None) -> None:
        """Hand leadership over, finish what was accepted, and end the member; see `NativeEngine.close`."""
        self.coordinator.close(graceful=graceful, timeout=timeout)

    def __enter__(self) -> Self:
        self.coordinator.check()
        return self

    def __exit__(self, *exc_info: Any) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        self.coordinator.check()
        return self

    async def __aexit__(self, *exc_info: Any) -> None:
        await self.engine.aio.close()
        self.close()  # what is left of the coordinator

    def __repr__(self) -> str:
        return f"<Store of {self.engine!r}>"


def open(  # noqa: A001 - as in shelve, dbm and gzip
    directory: str | os.PathLike[str],
    *,
    cluster: str | uuid.UUID | None = None,
    member_id: int = 1,
    members: Mapping[int, str] | None = None,
    listen: str | None = None,
    redis: str | None = None,
    redis_listen: str | None = None,
    redis_password: str | None = None,
    config: Config | None = None,
) -> Store:
    """Open a replicated store. Its member keeps its data in `directory`, which is made if it does not exist.

    With only a directory, the store is a group of one member, ready for writes. Members of a larger group return before
    they know a leader, so that you can start them in any order.

    A group of one that was opened without a name is the cluster "tenure". To add members, open it with that name and an
    address for them, `cluster="tenure", members={1: "10.0.0.1:7101"}`; docs/getting-started.md shows the rest.

    Args:
        directory: the directory of this member, which no other member uses.
        cluster: the cluster's name, the same for all members.
        member_id: the id of this member.
        members: the address of every member by id, this one included, as "host:port"; a host may be a name.
        listen: the address to listen on, such as "0.0.0.0:7101"; None: the one in `members`.
        redis: the address for Redis clients and `tenure.connect`.
        redis_listen: the address to listen on for them, such as "0.0.0.0:6379"; None: the one in `redis`.
        redis_password: the password of Redis clients.
        config: the settings of this member.

    Raises:
        InvalidArgument: an argument has no valid value; the message names it.
        DirectoryLocked: the directory is open already, in this or another process.
        StorageError: the directory cannot be used, and nothing in it was changed.
        AddressUnavailable: the member cannot listen on an address.
    """
    if members is not None and cluster is None:
        raise InvalidArgument('cluster: a name that all its members share is needed: cluster="shop"', field="cluster")
    for attempt in range(ATTEMPTS):
        try:
            engine = NativeEngine(
                KeyValueMachine(),
                directory=directory,
                cluster_id=UNNAMED if cluster is None else cluster,
                member_id=member_id,
                members=free_addresses([member_id]) if members is None else members,
                listen=listen,
                redis=redis,
                redis_listen=redis_listen,
                redis_password=redis_password,
                config=config,
            )
            break
        except AddressUnavailable as error:
            if members is not None or error.address in (redis, redis_listen) or attempt == ATTEMPTS - 1:
                raise
    else:
        raise AssertionError("the last attempt returns or raises")
    try:
        if engine.configuration().voters == (member_id,):
            engine.wait_for_leader()
        return Store(engine)
    except BaseException:
        engine.close(graceful=False)
        raise


def free_addresses(ids: Iterable[T]) -> dict[T, str]:
    """A loopback address for each id on which nobody listens now; somebody may be faster, so be ready to try again."""
    ports = random.SystemRandom().sample(PORTS, 1000)  # other than those of a test beside this one with the same seed
    return {id: f"127.0.0.1:{port}" for id, port in zip(ids, filter(is_free, ports), strict=False)}


def is_free(port: int) -> bool:
    """Whether nobody listens there."""
    with socket.socket() as one:
        one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            one.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True

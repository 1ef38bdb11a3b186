"""Front ends: compiled servers that run on a host's event loop.

An engine implements no client protocol itself. The code that creates the engine supplies the front ends.
"""

from typing import NamedTuple
lazy from collections.abc import Callable

lazy from tenure._host.front_end import FrontEnd
lazy from tenure._net.tls import SecureContext
lazy from tenure._store.machine import KeyValueMachine
lazy from tenure.config import Config


class HostFacts(NamedTuple):
    """The host details that are passed to a `FrontEndFactory`."""

    state_machine: object
    config: Config
    cluster: object
    member_id: int
    host: str  # the host name or IP address that other members connect to
    tls: SecureContext | None  # the TLS context for client connections
    other_groups: tuple[KeyValueMachine, ...] = ()  # the state machines of all groups but the first


# A factory is called once, before the data directory is touched. It returns None if there is nothing to serve.
type FrontEndFactory = Callable[[HostFacts], FrontEnd | None]

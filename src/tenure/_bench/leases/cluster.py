"""Three member processes that reach each other through a `Relay` in a fourth process."""

import contextlib
import os
import socket
import time
from importlib.util import find_spec
from itertools import permutations
from typing import Any, Protocol, Self
lazy from array import array
lazy from collections.abc import Callable
lazy from pathlib import Path

from tenure._bench.leases import clients
from tenure._bench.leases.member import Member
from tenure._bench.leases.relay import HOST, Relay, disable_nagle
from tenure._bench.processes import Remote, RemoteFailure, close_all
from tenure._bench.timing import time_each_call_ns
from tenure.engine._network.ports import reserved_ports
lazy from tenure._bench.leases.clients import Exchange
lazy from tenure._bench.leases.member import Reads

GET, REDIS_GET, SCRIPT, GET_ITEM = CALLS = ("get", "Redis GET", "Lua script", "GetItem")
EXTRAS = {SCRIPT: ("redis", "lupa"), GET_ITEM: ("dynamodb", "httptools msgspec")}
IDS = (1, 2, 3)
# The relay's routes between members, as (source, target). The relay has one more route, used by `round_trips`.
LINKS = tuple(permutations(IDS, 2))
WAIT_TIMEOUT_S = 30.0


class RemoteLike(Protocol):
    """A `Remote`, or a local object with the same interface."""

    def call(self, method: str, *arguments: Any) -> Any: ...
    def close(self) -> None: ...


def missing_extra_hint(call: str) -> str | None:
    """Return a hint on installing the packages that `call` needs, or None if they are installed."""
    extra, packages = EXTRAS.get(call, ("", ""))
    if all(map(find_spec, packages.split())):
        return None
    return f"{call}, which needs the extra `{extra}`: pip install {packages}"


def wait_until(condition: Callable[[], object], what: str) -> None:
    """Poll until `condition` is true. Raises `TimeoutError` after `WAIT_TIMEOUT_S`."""
    deadline = time.monotonic() + WAIT_TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out after {WAIT_TIMEOUT_S:g} s waiting for {what}")
        time.sleep(0.02)


class Cluster:
    """A cluster in which member 1 is the leader and serves all reads. Works as a context manager.

    Attributes:
        leader: member 1.
        followers: members 2 and 3.
        exchanges: a prepared request for each network call in `CALLS`, omitting those whose dependencies are missing.
        write: the request that writers send.
    """

    def __init__(self, directory: Path, reads: Reads, start_leader: Callable[..., RemoteLike] = Remote) -> None:
        """Start the cluster. `start_leader` creates member 1, and is called with the same arguments as `Remote`."""
        with contextlib.ExitStack() as stack:
            probed = stack.enter_context(socket.create_server((HOST, 0)))
            ports = dict(zip(IDS, stack.enter_context(reserved_ports(len(IDS))), strict=True))
            self._relay = Remote("relay", Relay, [*(ports[target] for _, target in LINKS), probed.getsockname()[1]])
            stack.callback(self._relay.close)
            *link_ports, probe_port = self._relay.call("ports")
            self._probe_client = stack.enter_context(
                disable_nagle(socket.create_connection((HOST, probe_port), WAIT_TIMEOUT_S))
            )
            probed.settimeout(WAIT_TIMEOUT_S)
            self._probe_server = stack.enter_context(disable_nagle(probed.accept()[0]))
            self._probe_server.settimeout(WAIT_TIMEOUT_S)
            through, cluster_id = dict(zip(LINKS, link_ports, strict=True)), os.urandom(16)

            def arguments(id: int) -> tuple[Any, ...]:
                addresses = {other: f"{HOST}:{through.get((id, other), ports[id])}" for other in IDS}
                return f"member-{id}", Member, str(directory / f"{reads}-{id}"), cluster_id, id, addresses, reads

            self.followers: list[Remote] = []
            stack.callback(close_all, self.followers)
            self.followers.extend(Remote(*arguments(id)) for id in IDS[1:])
            self.leader = start_leader(*arguments(1))
            stack.callback(self.leader.close)
            self.await_leader()
            self._prepare()
            self._closing = stack.pop_all()

    def _prepare(self) -> None:
        self.leader.call("set_key")
        port = self.leader.call("redis_port")
        self.write = clients.prepare_set(port)
        self.exchanges: dict[str, Exchange] = {REDIS_GET: clients.prepare_get(port)}
        if missing_extra_hint(SCRIPT) is None:
            self.exchanges[SCRIPT] = clients.prepare_script(port)
        if missing_extra_hint(GET_ITEM) is None:
            self.exchanges[GET_ITEM] = clients.prepare_get_item(self.leader.call("serve_dynamodb"))

    def await_leader(self) -> None:
        """Wait until member 1 is the leader. If another member is elected, ask it to hand over."""

        def leads() -> object:
            for follower in self.followers:
                if follower.call("leads"):
                    # The member may have lost leadership since the check.
                    with contextlib.suppress(RemoteFailure):
                        follower.call("hand_over", 1)
            return self.leader.call("leads")

        wait_until(leads, "member 1 to lead")

    def set_delay(self, delay_ms: int) -> None:
        """Set the one-way network delay between the members."""
        self._relay.call("set_delay", delay_ms / 1e3)

    def round_trips(self, count: int) -> array[int]:
        """Time `count` round trips of one byte through the relay, in nanoseconds."""

        def there_and_back() -> None:
            self._probe_client.sendall(b".")
            self._probe_server.sendall(self._probe_server.recv(1))
            self._probe_client.recv(1)

        return time_each_call_ns(there_and_back, count)

    def cut_off_leader(self) -> None:
        """Hold back all traffic to and from member 1."""
        self._relay.call("cut", [route for route, link in enumerate(LINKS) if 1 in link])

    def reconnect(self) -> None:
        """Undo `cut_off_leader`."""
        self._relay.call("cut", [])

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._closing.close()

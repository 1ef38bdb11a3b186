"""A network whose links can be cut and slowed, using one proxy per ordered pair of members.

`netns.py` implements the same interface with network namespaces.
"""

import threading
from collections import defaultdict
from typing import Self
lazy from collections.abc import Mapping

from tests.harness.proxy import Direction, Proxy, port_of


class Network:
    """A context manager. Links are (sender, receiver) pairs, regardless of which side connected.

    Members need `tells_address=False`. Otherwise they learn each other's own addresses, and bypass the proxies.
    """

    kind = "proxy"

    def __init__(self, *, buffer_bytes: int | None = None) -> None:
        self.directions: defaultdict[tuple[int, int], Direction] = defaultdict(Direction)
        self._proxies: dict[tuple[int, int], Proxy] = {}
        self._taken_down: dict[tuple[int, int], tuple[int, ...]] = {}  # saved targets of disabled proxies
        self._buffer_bytes = buffer_bytes
        self._lock = threading.Lock()  # members start concurrently, and both proxies of a pair must share `directions`

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        while self._proxies:
            self._proxies.popitem()[1].close()

    def seen_from(self, dialler: int, addresses: Mapping[int, str]) -> dict[int, str]:
        """Return the address table that routes this member's connections through proxies."""
        with self._lock:
            for target, address in addresses.items():
                if target != dialler and (dialler, target) not in self._proxies:
                    self._proxies[dialler, target] = Proxy(
                        port_of(address),
                        requests=self.directions[dialler, target],
                        replies=self.directions[target, dialler],
                        buffer_bytes=self._buffer_bytes,
                    )
        return {id: own if id == dialler else self._proxies[dialler, id].address for id, own in addresses.items()}

    def links_of(self, id: int) -> list[tuple[int, int]]:
        """Return all links to and from a member."""
        return [pair for pair in list(self.directions) if id in pair]

    def cut(self, *pairs: tuple[int, int]) -> None:
        """Block all traffic on these links."""
        for pair in pairs:
            self.directions[pair].cut()

    def heal(self, *pairs: tuple[int, int]) -> None:
        """Unblock these links (default: all) and deliver the buffered data."""
        for pair in pairs or list(self.directions):
            self.directions[pair].heal()

    def drop(self, *pairs: tuple[int, int]) -> None:
        """Close the connections from the first member of each pair to the second, discarding buffered data."""
        for pair in pairs:
            self._proxies[pair].hang_up()

    def take_down(self, *pairs: tuple[int, int]) -> None:
        """Like `drop`, but new connections are closed at once, until `bring_up`."""
        for pair in pairs:
            self._taken_down.setdefault(pair, self._proxies[pair].targets)
            self._proxies[pair].point()

    def bring_up(self) -> None:
        while self._taken_down:
            pair, targets = self._taken_down.popitem()
            self._proxies[pair].point(*targets)

    def silence(self, *pairs: tuple[int, int]) -> None:
        """Blackhole the existing connections opened by the first member of each pair. New connections work."""
        for pair in pairs:
            self._proxies[pair].silence()

    def slow(self, id: int, *, delay_s: float, bytes_per_s: int) -> None:
        """Add latency and limit the bandwidth on this member's links, in both directions."""
        for pair in self.links_of(id):
            self.directions[pair].delay_s, self.directions[pair].bytes_per_s = delay_s, bytes_per_s

    def hurry(self, id: int) -> None:
        """Undo `slow`."""
        for pair in self.links_of(id):
            self.directions[pair].hurry()

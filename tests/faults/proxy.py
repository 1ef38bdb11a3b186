"""A network between members that can be held up: one small proxy for each directed pair (dialler, listener).

Bytes are forwarded in order and unchanged; a link that is held keeps them (as TCP does over a network that loses
packets) until it is let go. What goes to a member and what comes from it can be held separately, and slowed down.
Connections end when either side ends.

The proxies run in threads of the test's process; they own their sockets, know nothing of what flows, and end with
`close`.
"""

from __future__ import annotations

import contextlib
import socket
import threading

CHUNK_BYTES = 64 << 10


class Link:
    """Forwards connections that `dialler` makes to `target`."""

    def __init__(self, network: Network, dialler: int, target: int, port: int, listen_port: int) -> None:
        self.network = network
        self.dialler = dialler
        self.target = target
        self.port = port
        self.latest: tuple[socket.socket, ...] = ()  # both ends of the dialler's newest connection
        self.listener = socket.create_server(("127.0.0.1", listen_port), backlog=16)
        threading.Thread(target=self.accept, daemon=True, name=f"link {dialler}-{target}").start()

    def accept(self) -> None:
        while True:
            try:
                near, _ = self.listener.accept()
            except OSError:
                return
            try:
                far = socket.create_connection(("127.0.0.1", self.port), timeout=5)
            except OSError:
                near.close()
                continue
            far.settimeout(None)
            for one in (near, far):
                one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if not self.network.remember(near, far):
                return
            self.latest = (near, far)
            threading.Thread(target=self.carry, args=(near, far), daemon=True).start()

    def carry(self, near: socket.socket, far: socket.socket) -> None:
        """Forward both ways until either side closes. The sockets are closed only when no thread uses them any more."""
        back = threading.Thread(target=self.pump, args=(far, near, self.target, self.dialler), daemon=True)
        back.start()
        self.pump(near, far, self.dialler, self.target)
        back.join()
        for one in (near, far):
            self.network.forget(one)

    def pump(self, source: socket.socket, sink: socket.socket, sender: int, receiver: int) -> None:
        try:
            while data := source.recv(CHUNK_BYTES):
                self.network.dawdle(sender, receiver, len(data))
                if not self.network.wait_open(sender, receiver):
                    break
                sink.sendall(data)
        except OSError:
            pass
        for one in (source, sink):
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)


class Network:
    """All links of a cluster."""

    kind = "proxy"

    def __init__(self) -> None:
        self.changed = threading.Condition()
        self.held: set[tuple[int, int]] = set()
        self.slowed: dict[int, tuple[float, int]] = {}
        self.closed = False
        self.links: list[Link] = []
        self.sockets: set[socket.socket] = set()

    def add(self, dialler: int, target: int, port: int, listen_port: int) -> None:
        self.links.append(Link(self, dialler, target, port, listen_port))

    def hold(self, *pairs: tuple[int, int]) -> None:
        """From now on nothing that `sender` sends reaches `receiver`."""
        with self.changed:
            self.held.update(pairs)

    def let_go(self, *pairs: tuple[int, int]) -> None:
        """Deliver what was held on these links, or on all links if none are given."""
        with self.changed:
            self.held.difference_update(pairs or set(self.held))
            self.changed.notify_all()

    def drop(self, *pairs: tuple[int, int]) -> None:
        """End the connection that `dialler` has made to `target`. What is held of it is lost."""
        for link in self.links:
            for one in link.latest if (link.dialler, link.target) in pairs else ():
                with contextlib.suppress(OSError):
                    one.shutdown(socket.SHUT_RDWR)

    cut = hold
    heal = let_go

    def slow(self, id: int, *, delay_s: float, bytes_per_s: int) -> None:
        """Add latency and limit the bandwidth on this member's links, in both directions."""
        with self.changed:
            self.slowed[id] = (delay_s, bytes_per_s)

    def hurry(self, id: int) -> None:
        """Undo `slow`."""
        with self.changed:
            del self.slowed[id]
            self.changed.notify_all()

    def dawdle(self, sender: int, receiver: int, count: int) -> None:
        """Wait as long as these bytes take on a slow link. What arrives meanwhile is sent with the next ones."""
        with self.changed:
            slow = [self.slowed[id] for id in (sender, receiver) if id in self.slowed]
            if slow:
                took_s = sum(delay_s + count / bytes_per_s for delay_s, bytes_per_s in slow)
                self.changed.wait_for(lambda: self.closed or not {sender, receiver} & set(self.slowed), took_s)

    def wait_open(self, sender: int, receiver: int) -> bool:
        with self.changed:
            self.changed.wait_for(lambda: self.closed or (sender, receiver) not in self.held)
            return not self.closed

    def remember(self, *sockets: socket.socket) -> bool:
        with self.changed:
            if not self.closed:
                self.sockets.update(sockets)
                return True
        for one in sockets:
            one.close()
        return False

    def forget(self, one: socket.socket) -> None:
        with self.changed:
            self.sockets.discard(one)
        one.close()

    def close(self) -> None:
        with self.changed:
            self.closed = True
            self.changed.notify_all()
            sockets = list(self.sockets)
        for link in self.links:
            with contextlib.suppress(OSError):
                link.listener.shutdown(socket.SHUT_RDWR)
            link.listener.close()
        for one in sockets:
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)

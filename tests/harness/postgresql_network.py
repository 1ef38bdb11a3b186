"""`Network`: the way to a PostgreSQL, with its delay and its faults, and the name that a failover moves.

Run as `python -m tests.harness.postgresql_network PORT TARGET DELAY_S`, it delays without sharing a GIL with its clients.
"""

from __future__ import annotations

import collections
import contextlib
import select
import socket
import sys
import threading
import time

from tests.harness.ports import free_port
from tests.harness.postgresql_server import url_of


class Direction:
    """The bytes on their way to one socket. An empty chunk closes it."""

    def __init__(self, to):
        self.to, self.chunks = to, collections.deque()

    def due_at(self):
        return self.chunks[0][0] if self.chunks else float("inf")


class Network:
    """Attributes may be changed at any time.

    Attributes:
        target: the port that new connections reach; None refuses them.
        delay_s: in each direction.
        fault: is given each Query message, and returns None or what happens to it:
            "lose": its connection ends before it arrives; "unheard": after it has arrived, without the reply;
            a number: its connection ends, and it arrives so many seconds later;
            "deaf": it arrives, but nobody reads the reply any more.
    """

    def __init__(self, target, delay_s=0.0, port=None):
        self.target, self.delay_s, self.fault = target, delay_s, lambda query: None
        self.port = port or free_port()
        self.url = url_of(self.port)
        self._listener = socket.create_server(("127.0.0.1", self.port), backlog=512)
        self._bell, self._ringer = socket.socketpair()
        self._heard, self._sent, self._clients = {}, {}, set()  # a `Direction` by the socket it comes from; it goes to
        self._orders = collections.deque()
        self._is_open = True
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def point(self, target):
        """End all connections, and lead new ones to another port."""
        self.target, done = target, threading.Event()
        self._orders.append(done)
        self._ringer.send(b"\0")
        assert done.wait(30)

    def once(self, fault, word=b"exchange_1"):
        """Have one fault happen to the next statement that has this word. Returns an event that is set then."""
        happened = threading.Event()
        self.fault = lambda query: fault if word in query and not happened.is_set() and not happened.set() else None
        return happened

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._is_open = False
        self.point(None)
        self._thread.join()
        for one in (self._listener, self._bell, self._ringer):
            one.close()

    def _run(self):
        while self._is_open or self._sent or self._orders:
            now = time.monotonic()
            blocked = [one.to for one in list(self._sent.values()) if not self._deliver(one, now)]
            due_at = min((one.due_at() for one in self._sent.values() if one.to not in blocked), default=now + 1)
            readable = [self._listener, self._bell, *self._heard]
            for one in select.select(readable, blocked, [], min(1, max(0, due_at - time.monotonic())))[0]:
                if one is self._listener:
                    self._accept()
                elif one is self._bell:
                    self._bell.recv(1)
                    for each in list(self._sent):
                        self._close(each)
                    self._orders.popleft().set()
                elif one in self._heard:
                    self._receive(one)
        while self._orders:
            self._orders.popleft().set()

    def _accept(self):
        client, server = self._listener.accept()[0], socket.socket()
        server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        try:
            server.connect(("127.0.0.1", self.target))
        except (OSError, TypeError):
            client.close()
            server.close()
            return
        self._clients.add(client)
        for one, other in ((client, server), (server, client)):
            one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            one.setblocking(False)
            self._heard[one] = self._sent[other] = Direction(other)

    def _receive(self, source):
        onward, data, at = self._heard[source], b"", time.monotonic() + self.delay_s
        with contextlib.suppress(OSError):
            data = source.recv(1 << 20)
        fault = self.fault(data) if source in self._clients and data.startswith(b"Q") else None
        if fault is None and data:
            onward.chunks.append((at, data))
        elif fault == "deaf":
            onward.chunks.append((at, data))
            self._heard.pop(source)
            self._heard.pop(onward.to, None)
        else:
            self._close(source)
            self._heard.pop(onward.to, None)
            if fault not in {None, "lose"}:
                at += 0 if fault == "unheard" else fault
                onward.chunks.append((at, data))
                at += 0.5  # the server has executed it by then
            onward.chunks.append((at, b""))

    def _deliver(self, direction, now):
        """Returns False if its socket is full."""
        while direction.due_at() <= now:
            at, data = direction.chunks.popleft()
            try:
                if not data:
                    raise ConnectionError
                if rest := data[direction.to.send(data) :]:
                    direction.chunks.appendleft((at, rest))
            except BlockingIOError:
                direction.chunks.appendleft((at, data))
                return False
            except OSError:
                if (back := self._heard.get(direction.to)) is not None:
                    back.chunks.append((now, b""))
                self._close(direction.to)
                break
        return True

    def _close(self, one):
        self._heard.pop(one, None)
        self._sent.pop(one, None)
        self._clients.discard(one)
        one.close()


if __name__ == "__main__":
    with Network(int(sys.argv[2]), float(sys.argv[3]), int(sys.argv[1])):
        print("ready", flush=True)
        sys.stdin.read()

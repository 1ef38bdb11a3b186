"""The connection pools of one store in one process: `ConnectionPool` for blocking callers, `LinkPool` for event loops.

The pools are thread-safe. Every state change is a single operation, so a caller can safely be interrupted at any point.
"""

import asyncio
import contextlib
import weakref

from tenure._remote.link import Link
lazy from tenure._remote.connection import Connection
lazy from tenure._remote.link import Mode
lazy from tenure._remote.member import Member
lazy from tenure._remote.sockets import Target

type Slot = tuple[int, Member, Mode, int]  # (loop id, member, mode, link number)


class ConnectionPool:
    """The pool of blocking connections. A caller has a connection to itself during a call.

    Attributes:
        idle: the unused connections, the most recently used last.
        users: the calls that are using or opening a connection.
    """

    def __init__(self) -> None:
        self.idle: list[Connection] = []
        self.users: set[object] = set()

    def take(self, member: Member) -> Connection | None:
        """Return an idle connection to `member`, or None. Unsuitable connections found along the way are closed."""
        while self.idle:
            try:
                connection = self.idle.pop()
            except IndexError:  # another thread took the last connection
                break
            if connection.member is member and connection.generation == member.generation and connection.is_usable():
                return connection
            connection.close()
        return None

    def close_idle(self) -> None:
        """Close all idle connections."""
        with contextlib.suppress(IndexError):
            while True:
                self.idle.pop().close()


class LinkPool:
    """The pool of links (pipelined asyncio connections). Each event loop owns its links, so references are weak."""

    def __init__(self) -> None:
        self._links: dict[Slot, weakref.ref[Link]] = {}

    def find(self, member: Member, mode: Mode) -> Link | Slot:
        """Return a link with spare capacity on the running loop. If there is none, return the slot for a new link."""
        loop, number = id(asyncio.get_running_loop()), 0
        while True:
            slot = (loop, member, mode, number)
            if (reference := self._links.get(slot)) is None or (link := reference()) is None or not link.is_usable():
                return slot
            if mode.capacity is None or link.load() < mode.capacity:
                return link
            number += 1

    def open(self, member: Member, mode: Mode, targets: list[Target]) -> Link:
        """Return a link with spare capacity on the running loop, creating one if necessary."""
        if isinstance(slot := self.find(member, mode), Link):  # another task already opened a link
            return slot
        if slot[3] == 0:
            for other in self._all():
                if other.loop.is_closed():  # a traceback may have kept the link alive
                    other.close()
        links, link = self._links, Link(member, targets, mode)
        links[slot] = weakref.ref(link, lambda _: links.pop(slot, None))
        return link

    def retire(self) -> None:
        """Cancel blocked commands, and close each link once its other commands have completed."""
        for link in self._all():
            link.retire()

    def _all(self) -> list[Link]:
        return [link for reference in dict(self._links).values() if (link := reference()) is not None]

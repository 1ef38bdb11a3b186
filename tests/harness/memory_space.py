"""An ordered in-memory `Space` that simulates the write conflicts of a replicated one.

A write runs on a snapshot and then lets other tasks run. It commits only if nothing that it read has changed. Otherwise
it runs again.
"""

import asyncio
import heapq
from collections import deque

from sortedcontainers import SortedDict


class MemoryReader:
    def __init__(self, state: SortedDict) -> None:
        self.state = state

    def get(self, key):
        return self.state.get(key)

    def items(self, first=b"", end=None, *, backwards=False):
        for key in self.state.irange(first, end, inclusive=(True, False), reverse=backwards):
            yield key, self.state[key]


class MemoryWriter:
    """Records reads, and buffers writes until the commit."""

    def __init__(self, state: SortedDict) -> None:
        self.state = state
        self.written: dict[bytes, bytes | None] = {}
        self.keys_read: set[bytes] = set()
        self.ranges_read: list[list[bytes | None]] = []

    def get(self, key):
        if key in self.written:
            return self.written[key]
        self.keys_read.add(key)
        return self.state.get(key)

    def items(self, first=b"", end=None, *, backwards=False):
        # The range grows as items are returned, so a reader of one item does not conflict with changes to later keys.
        seen = [first, first] if not backwards else [end, end]
        self.ranges_read.append(seen)
        own = sorted((key for key in self.written if key >= first and (end is None or key < end)), reverse=backwards)
        stored = self.state.irange(first, end, inclusive=(True, False), reverse=backwards)
        last = None
        for key in heapq.merge(stored, own, reverse=backwards):
            if key == last:
                continue
            last = key
            seen[0 if backwards else 1] = key
            value = self.written.get(key, self.state.get(key)) if key in self.written else self.state.get(key)
            if value is not None:
                yield key, value
        seen[:] = [first, end]

    def put(self, key, value):
        assert type(key) is bytes
        assert type(value) is bytes
        self.written[key] = value

    def delete(self, key):
        self.written[key] = None

    def has_read(self, key: bytes) -> bool:
        return key in self.keys_read or any(
            (low is None or low <= key) and (high is None or key <= high) for low, high in self.ranges_read
        )


class MemorySpace:
    leads = True

    def __init__(self, *, hurried: bool = False) -> None:
        """With `hurried`, writes commit without yielding, so they never conflict."""
        self.state = SortedDict()
        self.version = 0
        self.changes: deque[tuple[int, frozenset[bytes]]] = deque(maxlen=10_000)
        self.conflicts = 0
        self.hurried = hurried

    def instant(self, *, consistent=True):
        return MemoryReader(self.state)

    async def read(self, function, *, consistent=True):
        return function(MemoryReader(self.state))

    async def write(self, function):
        while True:
            writer = MemoryWriter(self.state)
            version = self.version
            answer = error = None
            try:
                answer = function(writer)
            except Exception as raised:  # noqa: BLE001 - re-raised below
                error = raised
            if not self.hurried:
                await asyncio.sleep(0)
            if any(writer.has_read(key) for at, keys in self.changes if at > version for key in keys):
                self.conflicts += 1
                continue
            if error is not None:
                raise error
            if writer.written:
                self.version += 1
                self.changes.append((self.version, frozenset(writer.written)))
                for key, value in writer.written.items():
                    if value is None:
                        self.state.pop(key, None)
                    else:
                        self.state[key] = value
            return answer

"""A disk with a volatile write cache, which QEMU reaches through the network block device (NBD) protocol.

Killing QEMU loses only the guest's page cache. This disk also loses or tears the writes that were not flushed.
"""

import contextlib
import random
import socket
import struct
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

SIZE = 128 << 20
READ, WRITE, FLUSH = 0, 1, 3
HAS_FLAGS, CAN_FLUSH = 1, 4
GREETING = struct.pack(">8sQQI124x", b"NBDMAGIC", 0x420281861253, SIZE, HAS_FLAGS | CAN_FLUSH)
REQUEST = struct.Struct(">6xHQQI")  # the command, its id, an offset and a length
REPLY = struct.Struct(">I4xQ")  # a magic number, no error, and the command's id
REPLY_MAGIC = 0x67446698


class Disk:
    """A simulated disk, initially an empty ext4 file system.

    Attributes:
        has_stopped: whether `stop_after` has taken effect.
    """

    def __init__(self, file: Path) -> None:
        subprocess.run(["/sbin/mkfs.ext4", "-q", "-b", "4096", file, f"{SIZE >> 20}M"], check=True)
        self._content = bytearray(file.read_bytes())  # includes the cached writes
        self._cache: list[tuple[int, bytes, bytes]] = []  # (offset, old bytes, new bytes) per write
        self._flushes_left: int | None = None
        self.has_stopped = False

    @contextlib.contextmanager
    def connected(self) -> Iterator[socket.socket]:
        """Serve one machine, and yield its end of the connection."""
        self._flushes_left, self.has_stopped = None, False
        near_end, far_end = socket.socketpair()
        server = threading.Thread(target=self._serve, args=[near_end], daemon=True)
        with near_end, far_end:
            server.start()
            try:
                yield far_end
            finally:
                near_end.shutdown(socket.SHUT_RDWR)
                server.join()

    def stop_after(self, flushes: int) -> None:
        """Complete `flushes` more flushes, then hang during the next non-empty flush."""
        self._flushes_left = flushes

    def lose_cache(self, unit_bytes: int | None) -> None:
        """Discard the cached writes. With `unit_bytes`, each chunk of that size has a 50% chance of surviving."""
        for offset, old, _ in reversed(self._cache):
            self._store(offset, old)
        if unit_bytes is not None:
            for offset, _, new in self._cache:
                for start in range(0, len(new), unit_bytes):
                    if random.random() < 0.5:
                        self._store(offset + start, new[start : start + unit_bytes])
        self._cache.clear()

    def _store(self, offset: int, data: bytes) -> None:
        self._content[offset : offset + len(data)] = data

    def _serve(self, connection: socket.socket) -> None:
        with contextlib.suppress(ConnectionError), connection.makefile("rb") as requests:
            connection.sendall(GREETING)
            while len(header := requests.read(REQUEST.size)) == REQUEST.size:
                command, id, offset, length = REQUEST.unpack(header)
                current = bytes(self._content[offset : offset + length])
                if command == WRITE:
                    data = requests.read(length)
                    self._cache.append((offset, current, data))
                    self._store(offset, data)
                elif command == FLUSH and self._cache:
                    if self._flushes_left == 0:
                        self.has_stopped = True
                        return
                    if self._flushes_left:
                        self._flushes_left -= 1
                    self._cache.clear()
                connection.sendall(REPLY.pack(REPLY_MAGIC, id) + (current if command == READ else b""))

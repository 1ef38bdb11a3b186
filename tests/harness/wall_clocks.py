"""Adjustable per-member wall clocks; see `wall_clock.c`."""

import os
import struct
from pathlib import Path

from tests.harness.preloading import preload


class WallClock:
    """The wall clock of one member, across all its processes."""

    def __init__(self, folder: Path, id: int) -> None:
        self._preload = preload("wall_clock", folder)
        self.file = folder / f"wall-clock-{id}"
        self.file.write_bytes(bytes(16))
        self.offset_s = 0.0

    def environment(self) -> dict[str, str]:
        """The environment variables that give a process this clock."""
        return self._preload | {"TENURE_FAULTS_WALL_CLOCK": str(self.file)}

    def set(self, offset_s: float) -> None:
        """Set the clock's offset from real time."""
        self.offset_s = offset_s
        with self.file.open("r+b", buffering=0) as stream:
            stream.write(struct.pack("=q", int(offset_s * 1e9)))

    def set_suspended(self, total_s: float) -> None:
        """Advance the lease clock to simulate a total suspend time of `total_s`."""
        with self.file.open("r+b", buffering=0) as stream:
            os.pwrite(stream.fileno(), struct.pack("=q", int(total_s * 1e9)), 8)

"""Wall clocks that a test sets, each for one member; see `wall_clock.c`."""

from __future__ import annotations

import os
import struct
import subprocess
from pathlib import Path

SOURCE = Path(__file__).with_name("wall_clock.c")


class WallClock:
    """The wall clock of one member, across all its processes."""

    def __init__(self, folder: Path, id: int) -> None:
        self.library = folder / "wall_clock.so"
        if not self.library.exists():
            folder.mkdir(parents=True, exist_ok=True)
            subprocess.run(["gcc", "-O1", "-shared", "-fPIC", "-o", self.library, SOURCE, "-ldl"], check=True)
        self.file = folder / f"wall-clock-{id}"
        self.file.write_bytes(bytes(16))
        self.offset_s = 0.0

    def environment(self) -> dict[str, str]:
        """The environment variables that give a process this clock."""
        others = os.environ.get("LD_PRELOAD")
        libraries = f"{others}:{self.library}" if others else str(self.library)  # a sanitizer's must come first
        return {"LD_PRELOAD": libraries, "TENURE_FAULTS_WALL_CLOCK": str(self.file)}

    def set(self, offset_s: float) -> None:
        """Be wrong by this many seconds from now on."""
        self.offset_s = offset_s
        with self.file.open("r+b", buffering=0) as stream:
            stream.write(struct.pack("=q", int(offset_s * 1e9)))

    def set_suspended(self, total_s: float) -> None:
        """Advance the lease clock, as if the machine had been suspended for this long in all."""
        with self.file.open("r+b", buffering=0) as stream:
            os.pwrite(stream.fileno(), struct.pack("=q", int(total_s * 1e9)), 8)

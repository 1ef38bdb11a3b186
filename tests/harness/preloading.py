"""Compiles the C files of the harness into libraries that a process loads before libc."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path


def preload(name: str, folder: Path) -> dict[str, str]:
    """Compile `name`.c into the folder, unless that was done. Returns the environment variable that loads it."""
    source, library = Path(__file__).with_name(f"{name}.c"), folder / f"{name}.so"
    if not library.exists():
        folder.mkdir(parents=True, exist_ok=True)
        plain = os.environ | {"LD_PRELOAD": ""}  # no sanitizer in a compiler
        subprocess.run(["gcc", "-O1", "-shared", "-fPIC", "-o", library, source, "-ldl"], env=plain, check=True)
    libraries = (os.environ.get("LD_PRELOAD"), str(library))  # a sanitizer's must come first
    return {"LD_PRELOAD": ":".join(filter(None, libraries))}

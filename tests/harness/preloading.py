"""Compiles the harness's C files into LD_PRELOAD libraries."""

import os
import subprocess
from pathlib import Path


def preload(name: str, folder: Path) -> dict[str, str]:
    """Compile `name`.c into `folder` if needed, and return the LD_PRELOAD setting for it."""
    source, library = Path(__file__).with_name(f"{name}.c"), folder / f"{name}.so"
    if not library.exists():
        folder.mkdir(parents=True, exist_ok=True)
        plain = os.environ | {"LD_PRELOAD": ""}  # do not preload a sanitizer into gcc
        subprocess.run(["gcc", "-O1", "-shared", "-fPIC", "-o", library, source, "-ldl"], env=plain, check=True)
    libraries = (os.environ.get("LD_PRELOAD"), str(library))  # a sanitizer runtime must come first
    return {"LD_PRELOAD": ":".join(filter(None, libraries))}

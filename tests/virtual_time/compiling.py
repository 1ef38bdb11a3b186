"""Compiles the preloaded library. Several processes may ask for it at once."""

import hashlib
import subprocess
from pathlib import Path

from tests.harness.file_lock import one_at_a_time

SOURCES = Path(__file__).resolve().with_name("library")
BUILD = SOURCES.parents[2] / "build/virtual-time"
# _FORTIFY_SOURCE turns some of the replaced functions into inline ones.
FLAGS = ("-O2", "-Wall", "-Wextra", "-U_FORTIFY_SOURCE", "-shared", "-fPIC", "-fvisibility=hidden")


def compile_library(output: Path, *extra_flags: str) -> None:
    """File names are relative, so that the result does not depend on the checkout's path."""
    names = sorted(path.name for path in SOURCES.glob("*.c"))
    subprocess.run(["gcc", *FLAGS, *extra_flags, "-o", output, *names, "-ldl", "-lpthread"], cwd=SOURCES, check=True)


def built_library() -> Path:
    """Return the library for the current sources, and compile it if necessary."""
    digest = hashlib.sha256(repr(FLAGS).encode())
    for source in sorted(SOURCES.glob("*.[ch]")):
        digest.update(source.read_bytes())
    library = BUILD / f"simulation-{digest.hexdigest()[:16]}.so"
    BUILD.mkdir(parents=True, exist_ok=True)
    with one_at_a_time(BUILD / "lock"):
        if not library.exists():
            unfinished = BUILD / "unfinished.so"
            compile_library(unfinished)
            unfinished.rename(library)
    return library

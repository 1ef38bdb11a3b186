"""Computes a hash that identifies the source tree, with or without git."""

from __future__ import annotations

import hashlib
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SOURCES = ("cython/**/*.pyx", "cython/**/*.pxd", "cython/**/*.hpp", "src/**/*.py", "tests/**/*.py")


def git(root: Path, *arguments: str) -> bytes | None:
    """Return git's output, or None if git is missing or `root` is not a repository root with a commit."""
    if not (root / ".git").exists():  # an unpacked source distribution may lie inside another checkout
        return None
    try:
        return subprocess.run(["git", *arguments], cwd=root, check=True, capture_output=True).stdout
    except OSError, subprocess.CalledProcessError:
        return None


def hash_of_files(root: Path, paths: list[Path]) -> str:
    digest = hashlib.sha1(usedforsecurity=False)
    for path in sorted(filter(Path.is_file, paths)):
        digest.update(bytes(path.relative_to(root)) + b"\0" + path.read_bytes() + b"\0")
    return digest.hexdigest()


def committed_tree(root: Path = ROOT) -> str:
    """The hash of `HEAD^{tree}`. Without git it is a hash of the source files."""
    if found := git(root, "rev-parse", "HEAD^{tree}"):
        return found.decode().strip()
    return hash_of_files(root, [path for pattern in SOURCES for path in root.glob(pattern)])


def working_tree(root: Path = ROOT) -> str:
    """Return the abbreviated `committed_tree`, followed by `+` and a hash if there are uncommitted changes."""
    name = committed_tree(root)[:12]
    changes = git(root, "diff", "--binary", "HEAD") or b""
    untracked = (git(root, "ls-files", "-z", "--others", "--exclude-standard") or b"").decode().split("\0")[:-1]
    if not changes and not untracked:
        return name
    changes += hash_of_files(root, [root / path for path in untracked]).encode()
    return f"{name}+{hashlib.sha1(changes, usedforsecurity=False).hexdigest()[:6]}"

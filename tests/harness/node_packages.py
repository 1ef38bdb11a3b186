"""Lets Node.js programs import the clients that are installed globally."""

import shutil
import subprocess

from tests.harness.processes import plain


def node_modules() -> str:
    """Return npm's global package directory."""
    npm = shutil.which("npm")
    return "" if npm is None else subprocess.check_output([npm, "root", "-g"], env=plain(), text=True).strip()


def environment() -> dict[str, str]:
    return {**plain(), "NODE_PATH": node_modules()}

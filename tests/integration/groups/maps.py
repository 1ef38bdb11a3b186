"""Clients that read the map of groups, and the notices about it."""

import shutil
import subprocess
from pathlib import Path

from tests.harness.node_packages import environment
from tests.harness.skips import node

COUNTING = Path(__file__).with_name("programs") / "counting.js"
NODE_PACKAGES = {"ioredis": "ioredis", "node-redis": "redis"}


def has_node_package(package):
    arguments = ["-e", f"require('{package}')"]
    return shutil.which("node") and not subprocess.run([node(), *arguments], env=environment(), check=False).returncode


def notices_of(status):
    return {one["code"]: one["message"] for one in status["notices"] if one["code"].startswith("group_")}

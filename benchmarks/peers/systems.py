"""Prerequisites, build steps, commands and versions of the compared systems."""

import platform
import re
import shutil
import subprocess
import sys
from pathlib import Path

SOURCES = Path(__file__).resolve().parent
BUILD = SOURCES.parents[1] / "build" / "peers"

TENURE, HASHICORP, COWSQL, REDIS = "tenure", "hashicorp/raft", "cowsql's raft", "Redis"
WITHOUT_LEASES = "tenure without leases"
RAFT_SYSTEMS = (TENURE, HASHICORP, COWSQL)
MEMBER_COMMANDS = {
    TENURE: (sys.executable, SOURCES / "tenure_member.py", "lease"),
    WITHOUT_LEASES: (sys.executable, SOURCES / "tenure_member.py", "read_index"),
    HASHICORP: (BUILD / "hashicorp",),
    COWSQL: (BUILD / "cowsql",),
}
NEEDED_PROGRAMS = ("g++", "strace", "redis-server", "redis-cli", "redis-benchmark")


def unmet_need() -> str:
    """Return why the comparison cannot run on this machine, or an empty string if it can."""
    try:
        is_debian = platform.freedesktop_os_release()["ID"] == "debian"
    except OSError:
        is_debian = False
    if not is_debian:
        return "the peers are built from Debian's packages: run this on Debian 12 or 13, for example in a container"
    if missing := [program for program in NEEDED_PROGRAMS if not shutil.which(program)]:
        return f"{', '.join(missing)} not found: apt install g++ strace redis-server redis-tools"
    return ""


def build() -> None:
    subprocess.run(["bash", SOURCES / "build.sh"], check=True)


def versions() -> dict[str, str]:
    """Return each peer's version, without the Debian revision."""
    packages = dict(re.findall(r"^(\S+)\t(\S+)-", (BUILD / "versions").read_text(encoding="utf-8"), re.MULTILINE))
    redis = subprocess.check_output(["redis-server", "--version"], text=True)
    return {
        HASHICORP: packages["golang-github-hashicorp-raft-dev"],
        "goleveldb": packages["golang-github-syndtr-goleveldb-dev"],
        "Go": packages["golang-1.24-go"],
        COWSQL: packages["libraft-dev"],
        REDIS: re.search(r"v=(\S+)", redis)[1],
    }

"""Starts the driver in surroundings that are the same for every checkout. This script must run in new namespaces.

Python orders sets by address, so anything that changes its heap changes a run: a longer path, another variable in the
environment, or one more file in a folder. The driver therefore sees only copies of the code, which are made in a fixed
order and mounted at a fixed path. It has no site-packages, and no real network.

usage: sandbox.py LIBRARY PACKAGE
"""

import importlib.machinery
import os
import resource
import shutil
import socket
import subprocess
import sys
from pathlib import Path

NAMESPACES = ("unshare", "--map-root-user", "--net", "--mount", "--uts")
FIXED_ADDRESSES = ("setarch", "--addr-no-randomize")
MOUNT_POINT = "/mnt"
MAX_OPEN_FILES = 16384
STACK_BYTES = 8 << 20  # the kernel derives the address of the first mapping from this limit
UNUSED_STANDARD_PACKAGES = ("idlelib", "lib2to3", "test", "tkinter", "turtledemo")
ENVIRONMENT = {
    "LD_PRELOAD": f"{MOUNT_POINT}/simulation.so",
    "LD_LIBRARY_PATH": f"{MOUNT_POINT}/python/lib",
    "MALLOC_ARENA_MAX": "1",
    "PYTHONHASHSEED": "0",
    "PYTHONUTF8": "1",
    "TZ": "UTC0",
}


def copy_modules(source: Path, target: Path) -> None:
    """Copy the modules that this interpreter can import, and the admin page."""
    suffixes = {".py", ".html", ".css", ".js", *importlib.machinery.EXTENSION_SUFFIXES}
    for path in sorted(source.rglob("*")):
        if "".join(path.suffixes) in suffixes:
            copy = target / path.relative_to(source)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(path, copy)


def copy_standard_library(source: Path, target: Path) -> None:
    """Leave out the cached bytecode, since importing from it leaves another heap than compiling does."""
    target.mkdir()
    for path in sorted(source.iterdir()):
        if path.is_file() and path.suffix == ".py":
            shutil.copyfile(path, target / path.name)
        elif path.name == "lib-dynload" or (path.name.isidentifier() and path.name not in UNUSED_STANDARD_PACKAGES):
            copy_modules(path, target / path.name)


def mount_code(library: Path, package: Path) -> None:
    """Assemble the files in /dev/shm first, because the originals may be below the mount point."""
    staging = Path("/dev/shm")
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", staging], check=True)
    shutil.copyfile(library, staging / "simulation.so")
    copy_modules(package, staging / "code/tenure")
    (staging / "code/tenure/_version.py").write_text('__version__ = "0.1.0"\n')  # the real one differs between builds
    copy_modules(Path(__file__).with_name("driver"), staging / "code/tests/virtual_time/driver")
    (staging / "python").mkdir()
    subprocess.run(["mount", "--rbind", sys.base_prefix, staging / "python"], check=True)
    standard_library = Path(os.__file__).parent
    copy_standard_library(standard_library, staging / "standard")
    original = staging / "python" / standard_library.relative_to(sys.base_prefix)
    subprocess.run(["mount", "--bind", staging / "standard", original], check=True)
    subprocess.run(["mount", "--rbind", staging, MOUNT_POINT], check=True)


def set_soft_limit(kind: int, limit: int) -> None:
    resource.setrlimit(kind, (limit, resource.getrlimit(kind)[1]))


def main() -> None:
    library, package = sys.argv[1:]
    mount_code(Path(library), Path(package))
    socket.sethostname("simulated")  # the holder of a lock stores this name
    set_soft_limit(resource.RLIMIT_NOFILE, MAX_OPEN_FILES)
    set_soft_limit(resource.RLIMIT_STACK, STACK_BYTES)
    os.chdir(f"{MOUNT_POINT}/code")
    python = f"{MOUNT_POINT}/python/bin/python{sys.version_info.major}.{sys.version_info.minor}"
    variables = [f"{name}={value}" for name, value in ENVIRONMENT.items()]
    command = [*FIXED_ADDRESSES, "env", "-i", *variables, python, "-B", "-S", "-m", "tests.virtual_time.driver"]
    os.execvp(command[0], command)


if __name__ == "__main__":
    main()

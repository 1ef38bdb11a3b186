"""Finds out whether the simulation can run on this machine, with this interpreter."""

import ctypes
import functools
import platform
import resource
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

from tests.virtual_time.sandbox import FIXED_ADDRESSES, MAX_OPEN_FILES, MOUNT_POINT, NAMESPACES

OLDEST_GLIBC = (2, 32)
AT_HWCAP2, HWCAP2_FSGSBASE = 26, 2


def has_recent_glibc() -> bool:
    name, version = platform.libc_ver()
    return name == "glibc" and tuple(map(int, version.split(".")[:2])) >= OLDEST_GLIBC


def can_switch_thread_local_storage() -> bool:
    return bool(ctypes.CDLL(None).getauxval(AT_HWCAP2) & HWCAP2_FSGSBASE)


def is_sanitized() -> bool:
    process = ctypes.CDLL(None)
    return hasattr(process, "__asan_init") or hasattr(process, "__tsan_init")


def can_create_namespaces() -> bool:
    command = [*NAMESPACES, *FIXED_ADDRESSES, "mount", "-t", "tmpfs", "tmpfs", "/dev/shm"]
    return subprocess.run(command, check=False, capture_output=True).returncode == 0


def missing_requirement() -> str | None:
    if sys.platform != "linux" or platform.machine() != "x86_64":
        return "Linux on x86-64"
    if not has_recent_glibc():
        return "glibc 2.32 or later"
    if not can_switch_thread_local_storage():
        return "a processor and a kernel that allow the instruction wrfsbase"
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        return "a Python with the GIL"
    if is_sanitized():
        return "a build without sanitizers"
    for program in ("gcc", "mount", "setarch", "unshare"):
        if shutil.which(program) is None:
            return f"the program {program}"
    if not Path(MOUNT_POINT).is_dir():
        return f"the folder {MOUNT_POINT}"
    if resource.getrlimit(resource.RLIMIT_NOFILE)[1] < MAX_OPEN_FILES:
        return f"a hard limit of at least {MAX_OPEN_FILES} open files"
    if not can_create_namespaces():
        return "user namespaces, and permission to turn off address randomization"
    return None


@functools.cache
def unmet_need() -> str:
    """Return why the simulation cannot run here, or an empty string if it can."""
    missing = missing_requirement()
    return f"the simulation in virtual time needs {missing}" if missing else ""

"""Makes this process run out of threads or memory for the duration of a block."""

import contextlib
import ctypes
import platform
import resource
import threading

HAS_GLIBC = platform.libc_ver()[0] == "glibc"
M_ARENA_MAX = -8
SMALL_BYTES, LARGE_BYTES = 1500, 2000
MAX_LARGE_BLOCKS = 200_000


@contextlib.contextmanager
def no_threads():
    """Make the kernel refuse every new Python thread, by asking for a stack that cannot exist."""
    usual = threading.stack_size(1 << 60)
    try:
        yield
    finally:
        threading.stack_size(usual)


def use_one_heap():
    """Make all threads allocate from one heap, which `little_memory` can fill. Call this before any thread starts."""
    ctypes.CDLL(None).mallopt(M_ARENA_MAX, 1)


@contextlib.contextmanager
def little_memory(holes=10_000):
    """Forbid the process to grow, and leave only `holes` free blocks of under 2 KB. Use this in a child process."""
    libc = ctypes.CDLL(None)
    libc.malloc.restype, libc.free.argtypes = ctypes.c_void_p, [ctypes.c_void_p]
    small, large = [libc.malloc(SMALL_BYTES) for _ in range(2 * holes)], (ctypes.c_void_p * MAX_LARGE_BLOCKS)()
    for block in small[::2]:
        libc.free(block)
    count, limits = 0, resource.getrlimit(resource.RLIMIT_DATA)
    resource.setrlimit(resource.RLIMIT_DATA, (4096, limits[1]))
    try:
        while block := libc.malloc(LARGE_BYTES):
            large[count], count = block, count + 1
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_DATA, limits)
        for block in large[:count]:
            libc.free(block)

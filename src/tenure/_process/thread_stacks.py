"""Gives Python's threads as much stack on musl as they have with glibc.

On musl, Python's recursion limits assume a stack of several MiB. But musl gives a thread 128 KiB, and the image
`python:alpine` 1 MiB. There, deeply nested JSON in a request or a command ends the process with SIGSEGV instead of
raising RecursionError, and a command that is in the log does so again at every restart.
"""

import os
import sys

STACK_BYTES = 8 << 20  # glibc's usual default; only the pages that a thread touches use memory


def enlarge_thread_stacks() -> None:
    """Set the stack size of all threads that Python starts from now on, unless the application has chosen one."""
    if sys.platform != "linux" or has_glibc():
        return
    from tenure._process.greenlets import unpatched

    stack_size = unpatched("_thread", "stack_size")  # gevent's version does not return the previous size
    if chosen := stack_size(STACK_BYTES):  # the size cannot be read without setting it
        stack_size(chosen)


def has_glibc() -> bool:
    try:
        return os.confstr("CS_GNU_LIBC_VERSION") is not None
    except ValueError, OSError:
        return False

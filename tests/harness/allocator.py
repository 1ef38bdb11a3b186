"""Reports this process's malloc usage."""

import ctypes

HAS_MALLINFO = hasattr(ctypes.CDLL(None), "mallinfo2")
FIELDS = ("arena", "ordblks", "smblks", "hblks", "hblkhd", "usmblks", "fsmblks", "uordblks", "fordblks", "keepcost")


class Mallinfo(ctypes.Structure):
    _fields_ = [(name, ctypes.c_size_t) for name in FIELDS]


def in_use() -> int:
    """Return the bytes currently allocated, in arenas and through mmap."""
    libc = ctypes.CDLL(None)
    libc.mallinfo2.restype = Mallinfo
    now = libc.mallinfo2()
    return now.uordblks + now.hblkhd

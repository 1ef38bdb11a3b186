"""The commands' standard input and output, which either transfer all data or fail with an error that says why.

Python's own streams can lose data silently. With `PYTHONUNBUFFERED`, they drop the rest of a partial write, and they
take a non-blocking input that has no data yet for an empty one. Standard error is different: if a message cannot be
written, it is dropped, so that the exit code still reports the result. Imports only the standard library.
"""

import contextlib
import errno
import io
import os
import select
import sys
from typing import TYPE_CHECKING, TextIO, cast

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer

__all__ = ["OutputError", "check_output_is_open", "open_input", "replace_errors", "replace_output"]


class OutputError(OSError):
    """Standard output has failed, other than by a broken pipe."""

    def __str__(self) -> str:
        return f"cannot write to standard output: {self.strerror}"


class CompleteWriter(io.FileIO):
    """An unbuffered file whose `write` writes all the data or raises."""

    def write(self, data: ReadableBuffer, /) -> int:
        """Write `data`, waiting if necessary, and return its size."""
        rest = whole = memoryview(data).cast("B")
        try:
            while rest:
                if (count := super().write(rest)) is None:  # the file is non-blocking and full
                    select.select([], [self], [])
                else:
                    rest = rest[count:]
        except BrokenPipeError:  # the reader has seen enough, which click and rich take as a reason to exit quietly
            raise
        except OSError as error:
            raise OutputError(error.errno, error.strerror) from None
        return len(whole)


class ForgivingWriter(io.FileIO):
    """An unbuffered file whose `write` drops whatever cannot be written."""

    def write(self, data: ReadableBuffer, /) -> int:
        """Write as much of `data` as possible, and return its size."""
        rest = whole = memoryview(data).cast("B")
        with contextlib.suppress(OSError):
            while rest and (count := super().write(rest)):
                rest = rest[count:]
        return len(whole)


class WaitingReader(io.RawIOBase):
    """Reads from a stream, and waits for data even if its file is non-blocking."""

    def __init__(self, stream: io.BufferedIOBase) -> None:
        self._stream = stream
        self.name = getattr(stream, "name", None)

    def readable(self) -> bool:
        """Return True."""
        return True

    def readinto(self, buffer: WriteableBuffer, /) -> int:
        """Read at least one byte, or return 0 at the end of the input."""
        while (count := cast("int | None", self._stream.readinto1(buffer))) is None:
            select.select([self._stream], [], [])
        return count


def replace_output() -> None:
    """Replace `sys.stdout` with a stream that loses nothing. If it is closed, discard the output."""
    old = cast("TextIO | None", sys.stdout)
    is_original = old is sys.__stdout__
    if old is None:
        sys.stdout = io.TextIOWrapper(io.FileIO(os.devnull, "w"), "utf-8", "replace")
    elif is_original and os.name == "posix":
        old.flush()
        file = CompleteWriter(old.fileno(), "w", closefd=False)
        sys.stdout = io.TextIOWrapper(file, old.encoding, old.errors, line_buffering=True)


def replace_errors() -> None:
    """Replace `sys.stderr` with a stream that never fails. Python's own would turn the exit code into 1 or 120."""
    old = cast("TextIO | None", sys.stderr)
    is_original = old is sys.__stderr__
    if old is None:  # it is closed, and `print` would use standard output instead
        sys.stderr = io.TextIOWrapper(io.FileIO(os.devnull, "w"), "utf-8", "replace")
    elif is_original and os.name == "posix":
        file = ForgivingWriter(old.fileno(), "w", closefd=False)
        sys.stderr = io.TextIOWrapper(file, old.encoding, old.errors, line_buffering=True)


def check_output_is_open() -> None:
    """Raise `OutputError` if standard output is closed."""
    if sys.__stdout__ is None:
        raise OutputError(errno.EBADF, "it is closed")


def open_input() -> io.BufferedReader:
    """Return standard input as a binary stream, or raise `OSError` if it is closed."""
    if sys.stdin is None:
        raise OSError(errno.EBADF, "it is closed")
    return io.BufferedReader(WaitingReader(cast("io.BufferedIOBase", sys.stdin.buffer)))

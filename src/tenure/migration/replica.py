"""`Replica`: receives a server's dump and then its writes, using Redis's replication protocol (PSYNC).

A server drops a replica that reads too slowly or stops acknowledging. To prevent that, a background thread spools the
writes to a temporary file and sends acknowledgements, even while the target is loading the dump or electing a leader.
"""

import contextlib
import os
import tempfile
import threading
import time
from typing import IO

from tenure._process.threads import daemon_thread
from tenure._wire.resp import encode_command
from tenure.migration.connection import REPLY_TIMEOUT_S, TRANSIENT_ERROR_PREFIXES, Connection, Interrupted
from tenure.migration.report import MigrationError
lazy from tenure.migration.report import Progress

CHUNK_BYTES = 1 << 16
ACK_INTERVAL_S = 0.1


def temp_file_error(what: str, error: OSError) -> MigrationError:
    """Return the error for a failed write to a temporary file."""
    return MigrationError(
        f"cannot store {what} in {tempfile.gettempdir()} ({error.strerror}): set TMPDIR to a directory with more space"
    )


class Spool:
    """A disk-backed byte queue for one producer thread and one consumer thread."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._changed = threading.Condition()
        self._start = self._end = 0
        self._failure: MigrationError | None = None

    def put(self, data: bytes) -> None:
        """Append bytes."""
        with self._changed:
            if self._start == self._end > CHUNK_BYTES:
                self._start = self._end = self._file.truncate(0)
            while data:
                written = os.pwrite(self._file.fileno(), data, self._end)
                self._end += written
                data = data[written:]
            self._changed.notify()

    def fail(self, failure: MigrationError) -> None:
        """Make `get` raise once the queue is empty."""
        with self._changed:
            self._failure = failure
            self._changed.notify()

    def get(self, max_bytes: int, timeout_s: float) -> bytes:
        """Return the next bytes, or b"" on timeout."""
        with self._changed:
            self._changed.wait_for(lambda: self._start < self._end or self._failure, timeout_s)
            if self._start == self._end and self._failure is not None:
                raise self._failure
            data = os.pread(self._file.fileno(), min(self._end - self._start, max_bytes), self._start)
            self._start += len(data)
            return data


class CommandParser:
    """Splits a replication stream into commands. Parsing can resume mid-command, so nothing is parsed twice."""

    def __init__(self, offset: int) -> None:
        self._offset = offset  # stream offset of the buffer's start
        self._buffer = bytearray()
        self._command: list[bytes] = []
        self._missing_arguments = 0

    def feed(self, data: bytes) -> list[tuple[list[bytes], int]]:
        """Parse `data`, and return each completed command with its end offset."""
        buffer, commands, position = self._buffer, [], 0
        buffer += data
        while (line_end := buffer.find(b"\r\n", position)) >= 0:
            digits = buffer[position + 1 : line_end]
            if buffer[position] != ord("$" if self._missing_arguments else "*") or not digits.isdigit():
                raise MigrationError(f"the replication stream is malformed at offset {self._offset + position}")
            if not self._missing_arguments:
                self._command, self._missing_arguments, position = [], int(digits), line_end + 2
                continue
            end = line_end + 2 + int(digits)
            if end + 2 > len(buffer):
                break
            self._command.append(bytes(buffer[line_end + 2 : end]))
            self._missing_arguments, position = self._missing_arguments - 1, end + 2
            if not self._missing_arguments:
                commands.append((self._command, self._offset + position))
        del buffer[:position]
        self._offset += position
        return commands


class Replica:
    """A replication link to the source.

    Call `request` first, followed by `receive_dump` if `request` returns False. Then call `start`, and read the writes
    with `commands`.

    Attributes:
        replication_id: identifies the source's history of writes.
        offset: where in that history the link begins.
        applied_offset: the offset to acknowledge. The source uses it for WAIT and INFO.
    """

    def __init__(self, url: str) -> None:
        self.replication_id = ""
        self.offset = self.applied_offset = 0
        self._resources = contextlib.ExitStack()
        self._connection = self._resources.enter_context(contextlib.closing(Connection(url)))
        self._closing = threading.Event()

    def close(self) -> None:
        """Close the link."""
        self._closing.set()
        self._resources.close()

    def stop_receiving(self) -> None:
        """Stop receiving. `commands` still returns the buffered commands, and then raises `Interrupted`."""
        self._closing.set()

    def request(self, replication_id: str | None, offset: int) -> bool:
        """Ask for the writes after `offset`. Returns False if the source begins with a dump instead."""
        position = (b"?", b"-1") if replication_id is None else (replication_id.encode(), b"%d" % (offset + 1))
        self._connection.run([(b"REPLCONF", b"capa", b"eof", b"capa", b"psync2")])
        self._connection.run([(b"REPLCONF", b"version", b"9.0.0")])  # required for Valkey to send field TTLs
        with self._connection.guarded():
            self._connection.socket.sendall(encode_command((b"PSYNC", *position)))
        reply = self._read_line().decode(errors="replace")
        match reply.split():
            case ["+CONTINUE", id]:
                self.replication_id, self.offset, self.applied_offset = id, offset, offset
                return True
            case ["+FULLRESYNC", id, start] if start.isdecimal():
                self.replication_id, self.offset = id, int(start)
                return False
        if reply[1:].startswith(TRANSIENT_ERROR_PREFIXES):
            raise Interrupted(f"{self._connection.name}: {reply[1:]}")
        raise MigrationError(
            f"{self._connection.name} rejected the replication request ({reply[1:]}): allow PSYNC and REPLCONF for "
            "this user, or stop the writers and import without --follow"
        )

    def receive_dump(self, progress: Progress) -> IO[bytes]:
        """Receive the source's dump into a temporary file, which the caller must close."""
        try:
            with contextlib.ExitStack() as stack:
                file = stack.enter_context(tempfile.TemporaryFile())
                self._write_dump(file, progress)
                file.flush()
                stack.pop_all()
        except OSError as error:
            raise temp_file_error("the source's dump", error) from error
        return file

    def _write_dump(self, file: IO[bytes], progress: Progress) -> None:
        """Copy the dump to `file`. A header line gives either the dump's size or its end marker."""
        header = self._read_line()
        if header.startswith(b"$EOF:"):
            progress.begin("receiving the dump")
            mark, tail = header[5:], b""
            while tail != mark:  # the source sends nothing after the mark until we acknowledge
                data = tail + self._receive(CHUNK_BYTES)
                file.write(data[: -len(mark)])
                tail = data[-len(mark) :]
        elif header[1:].isdigit():
            left = int(header[1:])
            progress.begin("receiving the dump", left)
            while left:
                size = file.write(self._receive(min(left, CHUNK_BYTES)))
                progress.advance(size)
                left -= size
        else:
            raise MigrationError(f"{self._connection.name} sent {header!r} instead of a dump")

    def start(self) -> None:
        """Start receiving the source's writes."""
        self._spool = Spool(self._resources.enter_context(tempfile.TemporaryFile(buffering=0)))  # noqa: SIM115
        self._parser = CommandParser(self.offset)
        thread = daemon_thread("tenure-replica", self._receive_writes)
        thread.start()
        self._resources.callback(thread.join)

    def commands(self, timeout_s: float) -> list[tuple[list[bytes], int]]:
        """Return the next commands with their end offsets, or an empty list on timeout."""
        return self._parser.feed(self._spool.get(CHUNK_BYTES, timeout_s))

    def _receive(self, max_bytes: int) -> bytes:
        with self._connection.guarded():
            return self._receive_unguarded(max_bytes)

    def _receive_unguarded(self, max_bytes: int) -> bytes:
        if data := self._connection.socket.recv(max_bytes):
            return data
        raise ConnectionError("the server closed the replication link")

    def _read_line(self) -> bytes:
        """Read a line, skipping the bare newlines that a server sends while preparing its dump."""
        line = b""
        while not line.endswith(b"\r\n") and len(line) < CHUNK_BYTES:
            line = (line + self._receive(1)).lstrip(b"\n")
        return line[:-2]

    def _receive_writes(self) -> None:
        socket = self._connection.socket
        socket.settimeout(ACK_INTERVAL_S)
        heard_at, acknowledged_at = time.monotonic(), 0.0
        try:
            while not self._closing.is_set():
                with self._connection.guarded():
                    if time.monotonic() - acknowledged_at >= ACK_INTERVAL_S:
                        socket.sendall(encode_command((b"REPLCONF", b"ACK", b"%d" % self.applied_offset)))
                        acknowledged_at = time.monotonic()
                    try:
                        data = self._receive_unguarded(16 * CHUNK_BYTES)
                    except TimeoutError:
                        if time.monotonic() - heard_at > REPLY_TIMEOUT_S:  # even an idle server pings its replicas
                            raise
                        continue
                heard_at = time.monotonic()
                self._spool.put(data)
            self._spool.fail(Interrupted(f"{self._connection.name}: the replication link is closed"))
        except Interrupted as error:
            self._spool.fail(error)
        except OSError as error:
            self._spool.fail(temp_file_error("the source's writes", error))

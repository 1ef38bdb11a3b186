"""Reads and writes histories in JSON Lines format. A history records client requests, their results and their timing.

Each client records every operation with a timestamp taken before the call and another taken after the reply. All
timestamps must come from one clock (a machine's, or the simulator's). `tenure.sim.linearizability` checks the history.
Each line is one operation, an object with these fields:

    client    string or integer: the client's name
    op        "set", "get", "incr", "cas" or "del"
    key       string
    value     the argument (see below), or null if there is none
    out       the result (see below)
    call_ns   integer: a time before the request was sent
    ret_ns    integer, at least call_ns: a time after the reply arrived; may be null unless status is "ok"
    status    "ok": answered. "fail": definitely had no effect, so the checker ignores it.
              "unknown": it may take effect at any time after the call, or never; `out` and `ret_ns` are ignored.

    op      value                                       out (status "ok")
    set     the value written                           null or "OK"
    get     null                                        the value, or null if the key does not exist
    incr    the amount added, an integer; null is 1     the new integer, or "error" for a non-integer value
    cas     [expected, new]; null expects no key        true if the value matched and was replaced, else false
    del     null                                        number of keys removed: 1 or 0

Values are strings, and an integer stands for its decimal form. `incr` treats a string as an integer exactly when it is
the shortest decimal form of a signed 64-bit number. Incrementing a missing key starts from 0. `value`, `out` and
`ret_ns` may be omitted where null is allowed.

The functions here and `HistoryWriter` are thread-safe. Input is validated strictly: line length is limited, and any
deviation from this format raises `HistoryError` with the line number. This module does not check linearizability.
"""

import codecs
import json
import os
import threading
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Literal
lazy from collections.abc import Iterable, Iterator
lazy from types import TracebackType

from tenure.errors import TenureError

__all__ = [
    "INCR_ERROR",
    "MAX_LINE_BYTES",
    "MAX_OPERATIONS",
    "HistoryError",
    "HistoryWriter",
    "Operation",
    "dump_operation",
    "parse_operation",
    "read_history",
    "write_history",
]

type OpName = Literal["set", "get", "incr", "cas", "del"]
type StatusName = Literal["ok", "fail", "unknown"]
type Scalar = str | int | None
type Value = Scalar | tuple[Scalar, Scalar]

MAX_LINE_BYTES = 1 << 20
MAX_OPERATIONS = 10_000_000
INCR_ERROR = "error"
"""The result of `incr` when the value is not an integer."""

INT64_MIN, INT64_MAX = -(1 << 63), (1 << 63) - 1
FIELDS = frozenset({"client", "op", "key", "value", "out", "call_ns", "ret_ns", "status"})
REQUIRED_FIELDS = ("client", "op", "key", "call_ns", "status")


class HistoryError(TenureError, ValueError):
    """A history cannot be read or checked. The error has a `reason`, and the `path` and `line` if they are known."""

    code = "history_invalid"

    def __init__(self, reason: str = "", /, *, path: str | None = None, line: int | None = None) -> None:
        super().__init__(reason, path=path, line=line)
        self.reason = reason
        self.path = path
        self.line = line

    def __str__(self) -> str:
        where = ":".join(str(part) for part in (self.path, self.line) if part is not None)
        return f"{where}: {self.reason}" if where else self.reason


@dataclass(frozen=True, slots=True)
class Operation:
    """One operation, as observed by its client.

    The fields match those of a history file. They are not validated until the operation is written or checked.
    """

    client: str | int
    op: OpName
    key: str
    value: Value
    out: str | int | bool | None
    call_ns: int
    ret_ns: int | None
    status: StatusName = "ok"


def is_integer(value: object) -> bool:
    return type(value) is int and INT64_MIN <= value <= INT64_MAX


def is_value(value: object) -> bool:
    return type(value) is str or is_integer(value)


def validation_error(operation: Operation) -> str | None:
    """Return why the operation is invalid, or None if it is valid. The module docstring gives the rules."""
    if not (type(operation.client) is str or is_integer(operation.client)):
        return "client must be a string or a 64-bit integer"
    if type(operation.key) is not str:
        return "key must be a string"
    if not is_integer(operation.call_ns):
        return "call_ns must be a 64-bit integer"
    if operation.ret_ns is not None and not is_integer(operation.ret_ns):
        return "ret_ns must be a 64-bit integer or null"
    # Typed as `str`, because a status read from a file can have any value.
    status: str = operation.status
    ret_ns = operation.ret_ns
    if status == "ok":
        if ret_ns is None:
            return "ret_ns must be given when status is ok"
    elif status not in ("fail", "unknown"):
        return "status must be ok, fail or unknown"
    if ret_ns is not None and ret_ns < operation.call_ns:
        return "ret_ns must not be before call_ns"
    return semantic_error(operation.op, operation.value, operation.out, status == "ok")


def semantic_error(op: str, value: object, out: object, answered: bool) -> str | None:
    if op == "get":
        if value is not None:
            return "for get, `value` must be null"
        if answered and out is not None and not is_value(out):
            return "for get, `out` must be a string, a 64-bit integer or null"
    elif op == "set":
        if not is_value(value):
            return "for set, `value` must be a string or a 64-bit integer"
        if answered and out is not None and out != "OK":
            return 'for set, `out` must be null or "OK"'
    elif op == "incr":
        if value is not None and not is_integer(value):
            return "for incr, `value` must be a 64-bit integer or null"
        if answered and not is_integer(out) and out != INCR_ERROR:
            return f'for incr, `out` must be a 64-bit integer or "{INCR_ERROR}"'
    elif op == "cas":
        if not isinstance(value, tuple) or len(value) != 2:
            return "for cas, `value` must be [expected, new]"
        if (value[0] is not None and not is_value(value[0])) or not is_value(value[1]):
            return "for cas, both items of `value` must be strings or 64-bit integers (the first may be null)"
        if answered and type(out) is not bool:
            return "for cas, `out` must be true or false"
    elif op == "del":
        if value is not None:
            return "for del, `value` must be null"
        if answered and (type(out) is not int or out not in (0, 1)):
            return "for del, `out` must be 0 or 1"
    else:
        return "op must be set, get, incr, cas or del"
    return None


def reject_constant(name: str) -> object:
    raise ValueError(f"{name} is not allowed")


def reject_duplicate_keys(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) != len(pairs):
        raise ValueError("a field appears twice")
    return fields


DECODER = json.JSONDecoder(parse_constant=reject_constant, object_pairs_hook=reject_duplicate_keys)


def parse_operation(line: str) -> Operation:
    """Parse one line. An invalid line raises a `HistoryError` whose `path` and `line` are not set."""
    try:
        record = DECODER.decode(line)
    except RecursionError:
        raise HistoryError("nested too deeply") from None
    except ValueError as error:
        raise HistoryError(f"not JSON: {error}") from None
    if type(record) is not dict:
        raise HistoryError("not a JSON object")
    if not record.keys() <= FIELDS:
        unknown = min(record.keys() - FIELDS)
        raise HistoryError(f"unknown field {json.dumps(unknown[:40])}")
    for field in REQUIRED_FIELDS:
        if field not in record:
            raise HistoryError(f"field {field} is missing")
    value = record.get("value")
    if type(value) is list:
        value = tuple(value)
    operation = Operation(
        record["client"],
        record["op"],
        record["key"],
        value,
        record.get("out"),
        record["call_ns"],
        record.get("ret_ns"),
        record["status"],
    )
    reason = validation_error(operation)
    if reason is not None:
        raise HistoryError(reason)
    return operation


def dump_operation(operation: Operation) -> str:
    """Format an operation as a line, without the newline. Raises HistoryError if it is invalid."""
    reason = validation_error(operation)
    if reason is not None:
        raise HistoryError(reason)
    record = {
        "client": operation.client,
        "op": operation.op,
        "key": operation.key,
        "value": operation.value,
        "out": operation.out,
        "call_ns": operation.call_ns,
        "ret_ns": operation.ret_ns,
        "status": operation.status,
    }
    line = json.dumps(record, separators=(",", ":"))
    if len(line) >= MAX_LINE_BYTES:
        raise HistoryError(f"the line would be longer than {MAX_LINE_BYTES} bytes")
    return line


def read_history(
    source: str | os.PathLike[str] | IO[bytes], *, max_operations: int = MAX_OPERATIONS
) -> Iterator[Operation]:
    """Yield the operations in a history file, in order. Blank lines are skipped.

    Args:
        source: a path, or a file opened in binary mode.
        max_operations: the maximum number of operations allowed.

    Raises:
        HistoryError: a line is not a valid operation, or the file has more than `max_operations` operations.
    """
    if isinstance(source, (str, os.PathLike)):
        with Path(source).open("rb") as stream:
            yield from read_stream(stream, os.fspath(source), max_operations)
    else:
        name = getattr(source, "name", None)
        yield from read_stream(source, name if isinstance(name, str) else None, max_operations)


def read_stream(stream: IO[bytes], path: str | None, max_operations: int) -> Iterator[Operation]:
    number = 0
    count = 0
    while raw := stream.readline(MAX_LINE_BYTES + 1):
        number += 1
        if len(raw) > MAX_LINE_BYTES:
            raise HistoryError(f"the line is longer than {MAX_LINE_BYTES} bytes", path=path, line=number)
        if number == 1:
            raw = raw.removeprefix(codecs.BOM_UTF8)
        if not raw.strip():
            continue
        count += 1
        if count > max_operations:
            raise HistoryError(f"the history has more than {max_operations} operations", path=path, line=number)
        try:
            yield parse_operation(raw.decode())
        except UnicodeDecodeError:
            raise HistoryError("not UTF-8", path=path, line=number) from None
        except HistoryError as error:
            raise HistoryError(error.reason, path=path, line=number) from None


def write_history(target: str | os.PathLike[str], operations: Iterable[Operation]) -> int:
    """Write a whole history to a file, and return the number of operations.

    Args:
        target: the path of the file, which is overwritten.
        operations: the operations to write, in order.

    Raises:
        HistoryError: an operation is not valid.
    """
    count = 0
    with HistoryWriter(target) as writer:
        for operation in operations:
            writer.write(operation)
            count += 1
    return count


class HistoryWriter:
    """Writes a history one operation at a time. Thread-safe.

    Output is buffered, so call `flush` if the process might be killed before the writer is closed.
    """

    def __init__(self, target: str | os.PathLike[str]) -> None:
        """Create or overwrite the file at the path `target`."""
        self._stream = Path(target).open("wb")  # noqa: SIM115 - closed by close()
        self._lock = threading.Lock()

    def write(self, operation: Operation) -> None:
        """Append `operation`. If it is invalid, raise `HistoryError` and write nothing."""
        line = dump_operation(operation).encode() + b"\n"
        with self._lock:
            self._stream.write(line)

    def flush(self) -> None:
        """Flush buffered operations to the operating system."""
        with self._lock:
            self._stream.flush()

    def close(self) -> None:
        """Flush and close the file. Idempotent."""
        with self._lock:
            self._stream.close()

    def __enter__(self) -> HistoryWriter:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

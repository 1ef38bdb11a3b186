"""`tenure log verify|dump DIRECTORY`: shows a member's log, and whether the member could start from it.

Both commands are read-only, and the member must be stopped. Scripts rely on these exit codes:

    0   intact
    1   intact except for a torn tail (an incomplete last write), which is truncated at the next startup
    2   bad arguments
    3   damaged
    4   could not be checked: the directory is not a member's, is in use, has a newer format, or is unreadable
    70  an internal error
"""

import errno
import io
import json
import re
import sys
import traceback
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from enum import IntEnum
from pathlib import Path
from typing import Any
lazy from collections.abc import Iterator

import click

from tenure.cli.directory_type import Directory
from tenure.cli.standard_streams import OutputError
lazy from tenure._storage.inspection import LogReader
lazy from tenure._storage.records import Batch, Record, RecoveredGroup, Segment
lazy from tenure.errors import CorruptLog

__all__ = ["log"]

SNAPSHOT_NAME_PATTERN = re.compile(r"snap-([0-9a-f]{8})-([0-9a-f]{16})-([0-9a-f]{16})")
ENTRY_KINDS = {0: "normal", 1: "conf_change", 2: "conf_change_v2", 3: "founding", 4: "host"}
TRUNCATED_FILE_ERROR = "damaged: the file is shorter than its header says"
TRUNCATED_LOG_ERROR = "damaged: the log ends there, but later writes had been synced"


class Exit(IntEnum):
    """The exit codes, as listed in the module docstring."""

    WHOLE = 0
    TORN = 1
    DAMAGED = 3
    NO_RESULT = 4
    INTERNAL = 70
    INTERRUPTED = 130


@dataclass
class Finding:
    """A problem and its location."""

    path: str
    offset: int | None
    what: str

    def __str__(self) -> str:
        where = self.path if self.offset is None else f"{self.path}, offset {self.offset}"
        return f"{where}: {self.what}"


@dataclass
class CheckResult:
    """The result of `verify`."""

    directory: str
    cluster_id: str = ""
    host_id: int = 0
    starts: int = 0
    segments: list[dict[str, Any]] = field(default_factory=list)
    groups: dict[int, dict[str, Any]] = field(default_factory=dict)
    snapshots: list[dict[str, Any]] = field(default_factory=list)
    unfinished: list[str] = field(default_factory=list)
    torn: Finding | None = None
    damage: list[Finding] = field(default_factory=list)

    @property
    def code(self) -> Exit:
        """The exit code."""
        return Exit.DAMAGED if self.damage else Exit.TORN if self.torn else Exit.WHOLE


@click.group("log")
def log() -> None:
    """Check or print the log and the snapshots of a member that is not running.

    The exit code is 0 if the directory is intact, 1 if the last write is incomplete (it is removed at the next
    startup), 3 if the directory is damaged, and 4 if it could not be checked.
    """


@log.command("verify")
@click.argument("directory", type=Directory())
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
def verify(directory: str, as_json: bool) -> None:
    """Check whether a member could start from DIRECTORY. Changes nothing."""
    with other_errors_exit_undecided(directory):
        result = check_directory(directory)
        if as_json:
            echo_line(json.dumps({"verdict": result.code.name.lower(), **asdict(result)}))
        else:
            for line in format_result(result):
                echo_line(line)
        sys.exit(result.code)


@log.command("dump")
@click.argument("directory", type=Directory())
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object per record.")
@click.option("--group", type=click.IntRange(0), help="Print only the records of this group.")
@click.option("--first", type=click.IntRange(0), default=0, help="Leave out entries before this index.")
@click.option("--last", type=click.IntRange(0), help="Leave out entries after this index.")
@click.option("--data", is_flag=True, help="Print the commands, too, in hexadecimal.")
def dump(directory: str, as_json: bool, group: int | None, first: int, last: int | None, data: bool) -> None:
    """Print the records of the log in DIRECTORY in order, up to its end or to the first damage."""
    from tenure._storage.inspection import LogReader
    from tenure._storage.records import Entry
    from tenure.errors import CorruptLog

    def wanted(record: Record) -> bool:
        if group is not None and record.group != group:
            return False
        return not isinstance(record.value, Entry) or (
            first <= record.value.index and (last is None or record.value.index <= last)
        )

    code = Exit.WHOLE
    with other_errors_exit_undecided(directory), LogReader(directory) as reader:
        try:
            number = 0
            for segment, batch in batches(reader, data=data):
                number = batch.number
                for record in filter(wanted, batch.records):
                    echo_line(
                        format_record_json(segment, batch, record, data)
                        if as_json
                        else format_record_line(segment, batch, record, data)
                    )
            if reader.segments and number < reader.reached:
                warn(Finding(reader.segment.name, reader.segment.end, TRUNCATED_LOG_ERROR))
                code = Exit.DAMAGED
            elif reader.segments and reader.segment.torn:
                warn(Finding(reader.segment.name, reader.segment.end, "a torn tail; the next start cuts it off"))
                code = Exit.TORN
        except CorruptLog as error:
            warn(Finding(str(error.path), error.offset, bare_message(error)))
            code = Exit.DAMAGED
        sys.exit(code)


# -------------------------------------------------------------------------------------------------------------- result


def check_directory(directory: str) -> CheckResult:
    """Check the whole directory. Raises if it cannot be checked."""
    from tenure._storage.inspection import LogReader
    from tenure.errors import CorruptLog, NewerFormat, StorageError

    result = CheckResult(directory)
    with LogReader(directory) as reader:
        result.cluster_id = reader.cluster_id.hex()
        result.host_id = reader.host_id
        result.starts = reader.start_counter
        groups: dict[int, RecoveredGroup] = {}
        try:
            groups, torn = reader.recover()
            result.segments = [summarize_segment(reader, sequence) for sequence in reader.segments]
            if torn:
                name = result.segments[-1]["name"]
                result.torn = Finding(name, torn, "a torn tail; the next start cuts it off")
            short = (segment for segment in result.segments if segment["size"] < segment["capacity"])
            result.damage += [Finding(segment["name"], segment["size"], TRUNCATED_FILE_ERROR) for segment in short]
        except CorruptLog as error:
            result.damage.append(Finding(Path(str(error.path)).name, error.offset, bare_message(error)))
        except NewerFormat:
            raise
        except StorageError as error:
            if error.errno is not None:
                raise
            result.damage.append(Finding(directory, None, str(error)))
        check_snapshots(result, reader.cluster_id, groups)
    for group, recovered in groups.items():
        result.groups[group] = {
            **recovered.hard._asdict(),
            "snapshot": None if recovered.snapshot is None else recovered.snapshot._asdict(),
            "first_index": recovered.entries[0].index if recovered.entries else None,
            "last_index": recovered.entries[-1].index if recovered.entries else None,
        }
    result.unfinished = sorted(path.name for path in Path(directory).glob("snapnew-*"))
    return result


def bare_message(error: CorruptLog) -> str:
    """Return the error's message without the file name and offset."""
    text = str(error).removeprefix(f"{error.path} ").removesuffix("; nothing was changed")
    return text.replace(f" at offset {error.offset}", "").removeprefix("is ")


def summarize_segment(reader: LogReader, sequence: int) -> dict[str, object]:
    reader.open_segment(sequence)
    while reader.next_batch() is not None:
        pass
    return reader.segment._asdict()


def check_snapshots(result: CheckResult, cluster_id: bytes, groups: dict[int, RecoveredGroup]) -> None:
    """Verify every snapshot, and check that each compacted log has a snapshot to start from."""
    from tenure._storage.snapshot_file import SnapshotFolder
    from tenure.errors import CorruptLog, ForeignCluster, StorageError

    folder = SnapshotFolder(result.directory, cluster_id)
    joined = set()
    for path in sorted(Path(result.directory).glob("snap-*")):
        if (match := SNAPSHOT_NAME_PATTERN.fullmatch(path.name)) is None:
            continue
        group, index, term = (int(number, 16) for number in match.groups())
        snapshot: dict[str, object] = {"name": path.name, "group": group, "index": index, "term": term}
        try:
            _, size, state = folder.verify(group, index, term)
            snapshot |= {
                "sound": True,
                "size": size,
                "state_bytes": state,
                "joins": log_continues_snapshot(groups.get(group), index, term),
            }
            if snapshot["joins"]:
                joined.add(group)
        except CorruptLog as error:
            snapshot |= {"sound": False}
            result.damage.append(Finding(path.name, error.offset, "damaged"))
        except ForeignCluster:
            snapshot |= {"sound": False}
            result.damage.append(Finding(path.name, None, "of another cluster"))
        except StorageError as error:
            if error.errno != errno.EIO:
                raise
            snapshot |= {"sound": False}
            result.damage.append(Finding(path.name, None, "unreadable"))
        result.snapshots.append(snapshot)
    for group, recovered in groups.items():
        if recovered.snapshot is not None and group not in joined:
            start = f"which begins after index {recovered.snapshot.index}"
            message = f"no intact snapshot connects to the log of group {group}, {start}"
            result.damage.append(Finding(result.directory, None, message))


def log_continues_snapshot(recovered: RecoveredGroup | None, index: int, term: int) -> bool:
    """Whether the log continues where this snapshot ends."""
    if recovered is None:
        return False
    base = 0 if recovered.snapshot is None else recovered.snapshot.index
    if recovered.snapshot is not None and index == base:
        return term == recovered.snapshot.term
    return base < index <= base + len(recovered.entries) and recovered.entries[index - base - 1].term == term


def format_result(result: CheckResult) -> Iterator[str]:
    yield f"{result.directory}: host {result.host_id} of cluster {result.cluster_id}, started {result.starts} times"
    for segment in result.segments:
        state = "closed" if segment["closed"] else "open"
        yield f"{segment['name']}: {state}, {segment['batches']} batches, {segment['end']} of {segment['size']} bytes"
    for snapshot in result.snapshots:
        if snapshot["sound"]:
            use = "" if snapshot["joins"] else ", does not connect to the log"
            yield f"{snapshot['name']}: index {snapshot['index']}, {snapshot['size']} bytes{use}"
    for group, info in result.groups.items():
        after = "" if info["snapshot"] is None else f" after snapshot {info['snapshot']['index']}"
        first, last = info["first_index"], info["last_index"]
        entries = "no entries" if last is None else f"entries {first}-{last}"
        yield f"group {group}: {entries}{after}, term {info['term']}, vote {info['vote']}, commit {info['commit']}"
    yield from (f"{name}: unfinished" for name in result.unfinished)
    if result.torn is not None:
        yield str(result.torn)
    yield from map(str, result.damage)
    yield {Exit.WHOLE: "whole", Exit.TORN: "whole, but for the torn tail", Exit.DAMAGED: "damaged"}[result.code]


# ---------------------------------------------------------------------------------------------------------------- dump


def batches(reader: LogReader, *, data: bool) -> Iterator[tuple[Segment, Batch]]:
    for sequence in reader.segments:
        reader.open_segment(sequence)
        while (batch := reader.next_batch(data=data)) is not None:
            yield reader.segment, batch


def record_fields(record: Record, data: bool) -> dict[str, object]:
    from tenure._storage.records import Entry

    value = record.value
    if isinstance(value, int):
        return {"value": value}
    if not isinstance(value, Entry):
        return value._asdict()
    kind = ENTRY_KINDS.get(value.kind, str(value.kind))
    entry = {"term": value.term, "index": value.index, "kind": kind, "size": record.size}
    return {**entry, "data": value.data.hex()} if data else entry


def format_record_json(segment: Segment, batch: Batch, record: Record, data: bool) -> str:
    where = {"segment": segment.name, "offset": batch.offset, "batch": batch.number, "synced": batch.synced}
    what = {"what": record.what, "group": record.group, "repeated": record.repeated}
    return json.dumps({**where, **what, **record_fields(record, data)})


def format_record_line(segment: Segment, batch: Batch, record: Record, data: bool) -> str:
    values = record_fields(record, data)
    if record.what == "entry":
        text = f"{values.pop('term')}/{values.pop('index')}"
    else:
        text = ""
    fields = [f"{name}={list(value) if isinstance(value, tuple) else value}" for name, value in values.items()]
    repeated = " (repeated)" if record.repeated else ""
    fields = [word for word in (text, *fields) if word]
    where = f"{segment.name} @{batch.offset} #{batch.number} group {record.group}"
    return f"{where} {record.what}{repeated} {' '.join(fields)}"


# --------------------------------------------------------------------------------------------------------------- exits


@contextmanager
def other_errors_exit_undecided(directory: str) -> Iterator[None]:
    """Exit with a distinct code if an error prevents the check, so that the error is not mistaken for a verdict."""
    from tenure.errors import TenureError

    try:
        yield
    except BrokenPipeError:
        sys.stdout = io.StringIO()  # the pipe is closed
        sys.exit(Exit.NO_RESULT)
    except (TenureError, OSError) as error:
        warn(error if isinstance(error, OutputError) else f"{directory}: {error}")
        sys.exit(Exit.NO_RESULT)
    except KeyboardInterrupt:
        warn("interrupted")
        sys.exit(Exit.INTERRUPTED)
    except Exception:  # noqa: BLE001 - the check itself has failed
        warn(f"{traceback.format_exc()}internal error, so the check reached no verdict")
        sys.exit(Exit.INTERNAL)


def echo_line(line: str) -> None:
    click.echo(line)


def warn(what: object) -> None:
    click.echo(f"tenure: {what}", err=True)

"""Measures the memory that streams use, and decides which records to drop.

Records are kept for a day. If their total size exceeds the limit sooner, the oldest records of the largest stream are
dropped, so that a busy table does not affect a quiet one. Only the leader drops records, but every member tracks their
sizes, both to report metrics and to be ready if it becomes the leader.
"""

from array import array
from itertools import islice
from typing import NamedTuple
lazy from collections.abc import Iterable, Iterator

from tenure.adapters.dynamodb import streams
lazy from tenure.adapters.dynamodb.schema import Stream, Table
lazy from tenure.adapters.space import Reader, Writer

__all__ = ["Records", "StreamSizeTracker", "drop"]

RETENTION_S = 24 * 3600
RECORD_OVERHEAD_BYTES = 64  # storage overhead per record, for its key and tree node
BATCH_RECORDS = 1000  # batch size for measuring or dropping records
READ_BATCH_RECORDS = 32  # batch size for reads; small, because a record can hold both the old and the new item


class Records(NamedTuple):
    """A range of a stream's records, with first <= number < end."""

    stream: int
    first: int
    end: int


class RecordSizes:
    """The sizes of a stream's records, oldest first."""

    __slots__ = ("first", "size", "sizes")

    def __init__(self) -> None:
        self.first = 1
        self.sizes = array("I")
        self.size = 0

    @property
    def end(self) -> int:
        """The number of the next record to measure."""
        return self.first + len(self.sizes)

    def follow(self, reader: Reader, stream: Stream) -> bool:
        """Forget dropped records and measure a batch of new ones. Returns whether more may remain."""
        if not self.sizes or reader.get(streams.record_key(stream.number, self.first)) is None:
            oldest = streams.oldest_record_number(reader, stream)
            gone = oldest - self.first
            self.size -= sum(self.sizes[:gone])
            del self.sizes[:gone]
            self.first = oldest
        for _ in range(0, BATCH_RECORDS, READ_BATCH_RECORDS):
            batch = [
                len(record) + RECORD_OVERHEAD_BYTES
                for _, record in islice(streams.records(reader, stream, self.end), READ_BATCH_RECORDS)
            ]
            self.sizes.extend(batch)
            self.size += sum(batch)
            if len(batch) < READ_BATCH_RECORDS:
                return False
        return True

    def before(self, date: float, reader: Reader, stream: int) -> int:
        """Return the end (exclusive) of the next batch of records written before `date`.

        Timestamps can be out of order after a clock correction, so all records that precede an expired record are
        treated as expired too.
        """
        end, distance = self.first, 1
        while distance <= len(self.sizes):
            if streams.record_timestamp(reader, stream, self.first + distance - 1) <= date:
                end = self.first + min(distance, BATCH_RECORDS)
            distance *= 2
        return end

    def beyond(self, surplus: int) -> int:
        """Return the end (exclusive) of the next batch to drop. `surplus` is the number of bytes to free."""
        end = self.first
        for size in islice(self.sizes, BATCH_RECORDS):
            if surplus <= 0:
                break
            surplus -= size
            end += 1
        return end


class StreamSizeTracker:
    """Tracks the record sizes of all streams."""

    def __init__(self, limit: int) -> None:
        """`limit` is the maximum total size of all stream records, in bytes."""
        self.limit = limit
        self.sizes: dict[int, RecordSizes] = {}

    @property
    def count(self) -> int:
        """The number of measured records."""
        return sum(len(stream.sizes) for stream in self.sizes.values())

    @property
    def size(self) -> int:
        """The total size of the measured records, in bytes."""
        return sum(stream.size for stream in self.sizes.values())

    def follow(self, present: Iterable[Table], reader: Reader) -> bool:
        """Measure new records in these tables' streams. Returns whether more may remain."""
        current = [table.stream for table in present if table.stream is not None]
        self.sizes = {stream.number: self.sizes.get(stream.number) or RecordSizes() for stream in current}
        more = [self.sizes[stream.number].follow(reader, stream) for stream in current]
        return any(more)

    def surplus(self, reader: Reader, now: float) -> Iterator[Records]:
        """Yield the next batches of records to drop because of their age or the size limit."""
        for stream, sizes in self.sizes.items():
            if (end := sizes.before(now - RETENTION_S, reader, stream)) > sizes.first:
                yield Records(stream, sizes.first, end)
        if (surplus := self.size - self.limit) > 0:
            stream, largest = max(self.sizes.items(), key=lambda pair: pair[1].size)
            yield Records(stream, largest.first, largest.beyond(surplus))


def drop(records: Records, writer: Writer) -> None:
    """Delete a range of records. Record numbers are never reused, so this is safe even on a deposed leader."""
    for number in range(records.first, records.end):
        writer.delete(streams.record_key(records.stream, number))

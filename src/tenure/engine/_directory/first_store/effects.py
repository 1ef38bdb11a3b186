"""Encodes effects (`_store/state/effects.pxd`) and snapshots in the current store's formats."""

lazy from collections.abc import Iterable, Iterator

from tenure._store.store_driver import StoreDriver
from tenure._wire.varints import encode_varint

ENTRY_FORMAT = b"\x01"
UNIT, TIME, STRING, DROP, END, SPLICE, FLUSH = b"\x01", b"\x02", b"\x03\0", b"\x04\0", b"\x05\0", b"\x06\0", b"\x0b\0"
CHUNK_BYTES = 4 << 20
MAX_UNITS_PER_ENTRY = 16 << 20


def text(value: bytes) -> bytes:
    """Encode bytes with a length prefix."""
    return encode_varint(len(value)) + value


class Effects:
    """Encodes changes to database 0, the legacy store's only database. Expiry times are in ms; 0 means never."""

    def __init__(self) -> None:
        self.written = bytearray()

    def take(self) -> bytes:
        """Return and clear the effects written so far."""
        encoded = bytes(self.written)
        self.written.clear()
        return encoded

    def string(self, key: bytes, value: bytes, end: int) -> None:
        """Set a key's value and expiry."""
        self.written += STRING + text(key) + encode_varint(end) + text(value)

    def drop(self, key: bytes) -> None:
        """Delete a key."""
        self.written += DROP + text(key)

    def end(self, key: bytes, end: int) -> None:
        """Set a key's expiry."""
        self.written += END + text(key) + encode_varint(end)

    def append(self, key: bytes, size: int, tail: bytes) -> None:
        """Append `tail` to a value of `size` bytes."""
        self.written += SPLICE + text(key) + encode_varint(size) + encode_varint(0) + text(tail)

    def flush(self) -> None:
        """Delete all keys."""
        self.written += FLUSH


def entry(units: int, time_ms: int | None, changes: bytes) -> bytes:
    """Build a log entry that advances the store's version by `units`. `time_ms=None` leaves the clock unchanged."""
    return ENTRY_FORMAT + UNIT * units + (b"" if time_ms is None else TIME + encode_varint(time_ms)) + changes


def chunks(items: Iterable[tuple[bytes, bytes, int]], least_bytes: int) -> Iterator[bytes]:
    """Yield the effects that create these keys, in chunks of about `least_bytes`."""
    effects = Effects()
    for key, value, end in items:
        effects.string(key, value, end)
        if len(effects.written) >= least_bytes:
            yield effects.take()
    if effects.written:
        yield effects.take()


def dump(items: Iterable[tuple[bytes, bytes, int]], size: int, *, version: int, time_ms: int) -> Iterator[bytes]:
    """Return the chunks of a snapshot of `items` at `version`. `size` is the items' approximate size in bytes."""
    store = StoreDriver()
    time: int | None = time_ms
    for changes in chunks(items, max(CHUNK_BYTES, size // max(version, 1) + 1)):
        apply(store, version, entry(1, time, changes))
        time = None
    while store.version < version:
        apply(store, version, entry(min(version - store.version, MAX_UNITS_PER_ENTRY), time, b""))
        time = None
    assert store.version == version
    return iter(store.dump())


def apply(store: StoreDriver, index: int, changes: bytes) -> None:
    if store.apply(index, 1, changes) != 0:
        raise MemoryError("out of memory while converting the store")

"""A store that evicts keys at a small memory limit."""

from tenure._redis.codec import ReplyError, decode, encode
from tenure._store.host_driver import HostDriver
from tenure._store.machine import KeyValueMachine
from tenure._store.usage import memory_of
from tenure.config import Config

LIMIT = 1 << 20
PAGE = b"p" * 900
FIT = 1050  # approximate number of pages that fit
NEWEST_KIND = 16


class Cache:
    def __init__(self, policy: str = "noeviction", databases: tuple[int, ...] = (), limit: int | None = LIMIT) -> None:
        self.machine = KeyValueMachine()
        self.host = HostDriver(self.machine)
        self.now_ms = 2_000_000_040_000  # the beginning of a minute
        self.start_with(policy, databases, limit)
        self.host.agree(NEWEST_KIND)

    def start_with(self, policy: str, databases: tuple[int, ...] = (), limit: int | None = LIMIT) -> None:
        options = Config(eviction_policy=policy, evictable_databases=databases).options()
        self.host.limit(limit or 2**64 - 1, options["eviction_policy"], options["evictable_databases"])
        self.host.lead()

    def call(self, *words: bytes | str | int, database: int = 0) -> object:
        arguments = [word if isinstance(word, bytes) else str(word).encode() for word in words]
        try:
            return decode(self.host.propose(encode(arguments, database), self.now_ms))
        except ReplyError as error:
            return error

    def fill(self, prefix: str, count: int, *options: str | int, database: int = 0) -> int:
        """Write pages, ten milliseconds apart. Returns how many were refused."""
        refused = 0
        for n in range(count):
            self.now_ms += 10
            refused += isinstance(self.call("SET", f"{prefix}{n}", PAGE, *options, database=database), ReplyError)
        return refused

    def left(self, prefix: str, database: int = 0) -> int:
        return self.machine.hold().count(prefix.encode(), prefix.encode() + b"\xff", database)

    @property
    def used(self) -> int:
        return memory_of(self.machine)[0]

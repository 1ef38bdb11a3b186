"""A store for tests of hash fields that expire."""

from tenure._redis.codec import decode, encode
from tenure._store.host_driver import HostDriver
from tenure._store.machine import KeyValueMachine

NOW_MS = 2_000_000_000_000
FIELD_END = 16  # effect kind for field TTLs


class Group:
    def __init__(self, level: int = FIELD_END) -> None:
        self.machine = KeyValueMachine()
        self.host = HostDriver(self.machine)
        self.host.agree(level)

    def __call__(self, line: str, *more: bytes, after_ms: int = 0, database: int = 0) -> object:
        return decode(self.host.propose(encode([*line.encode().split(), *more], database), NOW_MS + after_ms))

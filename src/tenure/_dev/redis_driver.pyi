from typing import final

@final
class RedisDriver:
    def __init__(self, *, max_bytes: int = 0) -> None: ...
    @property
    def now_ms(self) -> int: ...
    @property
    def pauses(self) -> int: ...
    @property
    def index(self) -> int: ...
    @property
    def spent_ns(self) -> int: ...
    @property
    def max_value_bytes(self) -> int: ...
    @max_value_bytes.setter
    def max_value_bytes(self, limit: int) -> None: ...
    def call(
        self,
        *words: bytes,
        database: int = 0,
        protocol: int = 2,
        now_ms: int = 0,
        as_atomic_write: bool = False,
        max_pauses: int = -1,
        times: int = 1,
    ) -> bytes: ...

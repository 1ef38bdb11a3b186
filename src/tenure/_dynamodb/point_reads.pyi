from collections.abc import Callable
from typing import Protocol, final

from tenure._dynamodb.signature import Signatures

class _Reader(Protocol):
    def get(self, key: bytes) -> bytes | None: ...

class _Instant(Protocol):
    def __call__(self, *, consistent: bool) -> _Reader | None: ...

@final
class Layout:
    def __init__(
        self, prefix: bytes, names: tuple[bytes, ...], kinds: tuple[bytes, ...], most: tuple[int, ...]
    ) -> None: ...

@final
class PointReads:
    def __init__(
        self,
        instant: _Instant,
        tables: bytes,
        layout: Callable[[bytes], Layout],
        number: Callable[[bytes], bytes | None],
        signatures: Signatures | None = None,
        count_read: Callable[[bool], None] | None = None,
    ) -> None: ...
    def answer(self, data: bytes) -> bytes | None: ...

from collections.abc import Callable
from datetime import timedelta
from typing import Any, final

from tenure._core.fence import ClosableFence

BUSY: object

@final
class StateLock:
    def __init__(
        self,
        machine: object,
        index: int,
        report_slow: Callable[[object], None],
        current_greenlet: Callable[[], object] | None = None,
        copy_result: Callable[[Any], Any] | None = None,
    ) -> None: ...
    def try_call(self, function: Callable[[Any], Any], index: int) -> Any: ...
    def admits(self, index: int) -> bool: ...
    def is_reading(self) -> bool: ...
    def lock(self) -> bool: ...
    def drain(self, limit_ns: int) -> bool: ...
    def unlock(self, index: int) -> None: ...

@final
class LeasedRead:
    def __init__(self, fence: ClosableFence, lock: StateLock, fall_back: Callable[..., Any]) -> None: ...
    def read[T](
        self,
        function: Callable[[Any], T],
        *,
        timeout: float | timedelta | None = None,
        max_age: float | timedelta | None = None,
    ) -> T: ...

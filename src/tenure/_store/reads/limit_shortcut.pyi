from collections.abc import Callable
from datetime import timedelta
from typing import Any, final

@final
class Tally:
    @property
    def total(self) -> int: ...
    def add(self, amount: int, ceiling: int) -> int: ...

@final
class LimitShortcut:
    def __init__(
        self,
        windows: dict[Any, Any],
        unsent: set[Any],
        refusals: Tally,
        decision: type,
        constants: tuple[int, float],
        report: Callable[[Any, int, bool], None],
        otherwise: Callable[[Any, int, Any, int, bool, bool | None], Any],
    ) -> None: ...
    def decide_now(
        self, key: bytes | str, limit: int, per: float | timedelta, cost: int, sliding: bool, exact: bool | None
    ) -> Any: ...

import threading
from collections.abc import Callable
from typing import Any, final

@final
class LimitShortcut:
    def __init__(
        self,
        windows: dict[Any, Any],
        lock: threading.Lock,
        clock: Callable[[], float],
        decision: type,
        shares: int,
        otherwise: Callable[[Any, int, float], Any],
    ) -> None: ...
    def decide_now(self, key: bytes | str, limit: int, per: float) -> Any: ...

from collections.abc import Callable
from datetime import timedelta
from typing import Any

from typing_extensions import disjoint_base

@disjoint_base
class JsonReads:
    def __init__(self, store: object, decode: Callable[[bytes | str, bytes], Any]) -> None: ...
    def get(
        self,
        key: bytes | str,
        default: Any = None,
        *,
        max_age: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
    ) -> Any: ...

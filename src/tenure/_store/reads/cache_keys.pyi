from collections.abc import Callable, Iterable, Mapping
from typing import Any, final

@final
class SimpleKeys:
    def __init__(
        self,
        prefix: bytes,
        hash_characters: int,
        forms: Mapping[type, Callable[[Any], str | None]],
        full_count: int,
        bind: Callable[[tuple[object, ...], dict[str, object]], Iterable[object] | None],
    ) -> None: ...
    def of(self, args: tuple[object, ...], kwargs: dict[str, object]) -> bytes | None: ...

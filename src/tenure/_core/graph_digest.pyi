from collections.abc import Callable, Iterable, Mapping
from typing import Any, final

@final
class GraphDigest:
    def __init__(
        self,
        describe: Callable[[type], tuple[str, Callable[[Any], Iterable[Any]], Mapping[str, object]]],
        pause: Callable[[], None],
    ) -> None: ...
    def of(self, value: object) -> int: ...

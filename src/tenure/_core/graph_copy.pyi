from collections.abc import Callable
from typing import Any, final

@final
class CopyPlan:
    def __init__(
        self,
        *,
        is_shared: bool = False,
        is_frozen: bool = False,
        is_plain: bool = False,
        has_dict: bool = False,
        slots: tuple[str, ...] = (),
    ) -> None: ...

@final
class GraphCopier:
    def __init__(
        self, plan_of: Callable[[type], CopyPlan], shared_ids: frozenset[int], otherwise: Callable[[Any], Any]
    ) -> None: ...
    def copy(self, value: Any) -> Any: ...
